//! The broker's lists of topics and of committed offsets.
//!
//! It replaces them by a rename, but concurrent requests write to the same temporary file. It starts
//! without a list that it cannot parse, and then overwrites it.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use anyhow::Result;
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::removed::{Removed, remark};
use super::report::Report;
use super::write;

pub(super) const TOPICS: &str = "topic_metadata.json";
/// Each file, and the effect of its loss.
pub(super) const FILES: [(&str, &str); 2] = [
    (TOPICS, "deleted topics come back"),
    (
        "offsets/offsets.json",
        "consumer groups have lost their offsets",
    ),
];

pub(super) fn check(
    path: &Path,
    effect: &str,
    removed: &Removed,
    report: &mut Report,
) -> Result<()> {
    if !path.try_exists()? {
        return Ok(());
    }
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut values = Deserializer::from_reader(BufReader::new(file)).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Ok(_)) => {
            // A shorter list was written over a longer one.
            let end = values.byte_offset() as u64;
            if values.next().is_some() {
                let remark = remark(removed.keep(path, end..length)?);
                write::truncate(path, end)?;
                report.repaired(format!(
                    "removed {} bytes after its end{remark}",
                    length - end
                ));
            }
        }
        Some(Err(error)) if error.is_io() => return Err(error.into()),
        _ => {
            report.damaged(format!("it is not valid JSON, so {effect}"));
            removed.keep(path, 0..length)?;
        }
    }
    Ok(())
}
