//! Counters by user and topic, with a limit on labels.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::log::printable;

/// With the longest names, the text stays below the 8 MiB that the operator reads.
const MAX_USERS: usize = 500;
const MAX_PAIRS: usize = 2000;
/// Clients without a login count as one user, so they cannot use up the labels of the others.
const MAX_TOPICS_PER_USER: usize = 500;
/// The label beyond a limit. No topic and no login can have this name.
const OTHER: &str = "*";
const LINES_PER_CHUNK: usize = 64;

#[derive(Clone, Copy)]
pub(crate) enum Counter {
    Requests,
    Received,
    Sent,
    Refused,
    Audited,
}

const COUNTERS: [(Counter, &str, &str); 5] = [
    (
        Counter::Requests,
        "rivven_proxy_requests_total",
        "Answered requests.",
    ),
    (
        Counter::Received,
        "rivven_proxy_request_bytes_total",
        "Bytes of requests.",
    ),
    (
        Counter::Sent,
        "rivven_proxy_response_bytes_total",
        "Bytes of answers.",
    ),
    (
        Counter::Refused,
        "rivven_proxy_refusals_total",
        "Requests refused for lack of a login or a right.",
    ),
    (
        Counter::Audited,
        "rivven_proxy_audit_refusals_total",
        "Requests served only because the mode is Audit.",
    ),
];

/// A counter without labels.
#[derive(Default)]
pub(crate) struct Total(AtomicU64);

impl Total {
    pub(crate) fn increment(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) logins: Total,
    pub(crate) failed_logins: Total,
    pub(crate) invalid_requests: Total,
    pub(crate) dropped_refusals: Total,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The position in `rows`, by user and topic.
    index: HashMap<String, HashMap<String, usize>>,
    /// Labels and counters. Rows are only appended.
    rows: Vec<(String, [u64; COUNTERS.len()])>,
}

impl Metrics {
    /// Only a topic that `is_known` gets a new label, because clients can make up names.
    pub(crate) fn add(
        &self,
        user: Option<&str>,
        topic: &str,
        is_known: bool,
        amounts: &[(Counter, usize)],
    ) {
        let mut table = self.table.lock();
        let row = table.row(user.unwrap_or_default(), topic, is_known);
        for &(counter, amount) in amounts {
            table.rows[row].1[counter as usize] += amount as u64;
        }
    }

    /// Prometheus' text format, made chunk by chunk so that slow readers hold little memory.
    pub(crate) fn text(self: Arc<Self>) -> impl Iterator<Item = String> {
        let (totals, rows) = (self.totals(), self.table.lock().rows.len());
        let labelled = COUNTERS.into_iter().flat_map(move |(counter, name, help)| {
            let metrics = self.clone();
            let chunks = (0..rows).step_by(LINES_PER_CHUNK).map(move |start| {
                let (table, mut text) = (metrics.table.lock(), String::new());
                for (labels, values) in table.rows[start..rows].iter().take(LINES_PER_CHUNK) {
                    let _ = writeln!(text, "{name}{{{labels}}} {}", values[counter as usize]);
                }
                text
            });
            [heading(name, help)].into_iter().chain(chunks)
        });
        totals.into_iter().chain(labelled)
    }

    fn totals(&self) -> [String; 4] {
        [
            (
                &self.logins,
                "rivven_proxy_logins_total",
                "Logins with a password.",
            ),
            (
                &self.failed_logins,
                "rivven_proxy_failed_logins_total",
                "Logins with a wrong user or password.",
            ),
            (
                &self.invalid_requests,
                "rivven_proxy_invalid_requests_total",
                "Frames that were malformed or over a limit.",
            ),
            (
                &self.dropped_refusals,
                "rivven_proxy_dropped_refusals_total",
                "Entries dropped from the full list of refusals.",
            ),
        ]
        .map(|(total, name, help)| {
            let value = total.0.load(Ordering::Relaxed);
            format!("{}{name} {value}\n", heading(name, help))
        })
    }
}

impl Table {
    fn row(&mut self, user: &str, topic: &str, is_known: bool) -> usize {
        let topics = self.index.get(user);
        if let Some(row) = topics.and_then(|topics| topics.get(topic)) {
            return *row;
        }
        let is_name = |label| !matches!(label, "" | OTHER);
        if is_name(user) && topics.is_none() && self.index.len() >= MAX_USERS {
            return self.row(OTHER, topic, is_known);
        }
        let has_room =
            self.rows.len() < MAX_PAIRS && topics.map_or(0, HashMap::len) < MAX_TOPICS_PER_USER;
        if is_name(topic) && !(is_known && has_room) {
            return self.row(user, OTHER, false);
        }
        let row = self.rows.len();
        let labels = format!("user=\"{}\",topic=\"{}\"", escape(user), escape(topic));
        self.rows.push((labels, Default::default()));
        self.index
            .entry(user.to_owned())
            .or_default()
            .insert(topic.to_owned(), row);
        row
    }
}

fn escape(label: &str) -> String {
    printable(label).replace('\\', "\\\\").replace('"', "\\\"")
}

fn heading(name: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} counter\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_limited_and_strangers_leave_room_for_users() {
        let metrics = Arc::new(Metrics::default());
        let add = |user, topic| metrics.add(user, topic, true, &[(Counter::Requests, 1)]);
        let names: Vec<_> = (0..3000).map(|number| format!("{number:0256}")).collect();
        for name in &names {
            add(None, name);
        }
        add(Some("a\"b"), "orders");
        for user in &names {
            for topic in ["", &names[0], &names[1], &names[2], &names[3]] {
                add(Some(user), topic);
            }
        }
        let text: String = metrics.text().collect();
        assert!(text.contains(r#"requests_total{user="a\"b",topic="orders"} 1"#));
        assert!(text.contains(r#"requests_total{user="",topic="*"} 2500"#));
        assert!(text.len() < 7 << 20);
    }
}
