//! Prints each finding, and sums them up for a container's termination message.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use anyhow::{Result, anyhow};
use rivven_contract::volume_check::{Files, Summary};
use serde_json::json;

/// With three lists of this many bytes and their advice, the summary stays below 2 KiB. With that of
/// [`Files`] it stays below 3 KiB, which is what the kubelet keeps for each of four containers.
const LIST_BYTES: usize = 440;
const PATH_BYTES: usize = 100;

/// Adds a topic that does not fit into the broker's limit of open files.
pub(super) fn add_closed(files: &mut Files, topic: &str) {
    let bytes: usize = files.closed.iter().map(|it| it.len() + 3).sum();
    if bytes + topic.len() > LIST_BYTES {
        files.more += 1;
    } else {
        files.closed.push(topic.to_owned());
    }
}

#[derive(Default)]
pub(super) struct Report {
    pub files: Option<Files>,
    subject: String,
    /// By kind and subject. Sorted, so that the same findings give the same text.
    findings: BTreeMap<&'static str, BTreeMap<String, Vec<String>>>,
}

impl Report {
    /// Runs the check of one partition or file. Its failure stops no other check.
    pub fn about(&mut self, subject: &str, check: impl FnOnce(&mut Self) -> Result<()>) {
        let outer = std::mem::replace(&mut self.subject, subject.to_owned());
        let result = catch_unwind(AssertUnwindSafe(|| check(self)));
        if let Err(error) = result.unwrap_or_else(|_| Err(anyhow!("the check panicked"))) {
            self.failed(format!("{error:#}"));
        }
        self.subject = outer;
    }

    pub fn repaired(&mut self, text: String) {
        self.add("repaired", text);
    }

    pub fn damaged(&mut self, text: String) {
        self.add("damaged", text);
    }

    pub fn failed(&mut self, text: String) {
        self.add("failed", text);
    }

    pub fn has_failed(&self, subject: &str) -> bool {
        self.findings
            .get("failed")
            .is_some_and(|it| it.contains_key(subject))
    }

    fn add(&mut self, kind: &'static str, text: String) {
        println!("{kind}: {}: {text}", self.subject);
        let subjects = self.findings.entry(kind).or_default();
        subjects.entry(self.subject.clone()).or_default().push(text);
    }

    pub fn summary(&self, removed: &Path) -> String {
        let removed = shorten(&removed.to_string_lossy(), PATH_BYTES);
        let text =
            |kind, advice: &str| Some(format!("{}. {advice}", list(self.findings.get(kind)?)));
        let summary = Summary {
            repaired: text(
                "repaired",
                &format!("What was removed is kept in {removed}"),
            ),
            damaged: text(
                "damaged",
                "Consumers may have missed records: publish them again, or restore them from a backup. See docs/repair/power-cuts.md",
            ),
            failed: text(
                "failed",
                "Remove the cause, and delete the broker's pod to check again",
            ),
            files: self.files.clone(),
        };
        json!(summary).to_string()
    }
}

fn list(subjects: &BTreeMap<String, Vec<String>>) -> String {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (subject, texts) in subjects {
        let item = shorten(&format!("{subject}: {}", texts.join(", ")), LIST_BYTES);
        if bytes + item.len() > LIST_BYTES {
            let rest = subjects.len() - items.len();
            items.push(format!("and {rest} more in the log of the check"));
            break;
        }
        bytes += item.len() + 2;
        items.push(item);
    }
    items.join("; ")
}

/// Also replaces the characters that are longer in JSON.
fn shorten(text: &str, bytes: usize) -> String {
    let text = text.replace(|c: char| c.is_control() || c == '"' || c == '\\', "?");
    if text.len() <= bytes {
        return text;
    }
    format!("{}...", &text[..text.floor_char_boundary(bytes - 3)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_fits_a_termination_message() {
        for length in [1, 30, 120] {
            let (mut report, text) = (Report::default(), "ä\"\t".repeat(length));
            for number in 0..60 {
                report.about(&number.to_string(), |report| {
                    report.repaired(text.clone());
                    report.damaged(text.clone());
                    Err(anyhow!(text.clone()))
                });
            }
            let summary = report.summary(Path::new(&text));
            assert!(summary.len() < 2048, "{summary}");
            assert_eq!(summary.matches("more in the log").count(), 3);
        }
    }
}
