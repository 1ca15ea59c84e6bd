//! Counts requests to the API server, from its audit log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::variable;

/// A position in the audit log, from which requests are counted.
pub struct Mark {
    file: u64,
    at: u64,
}

impl Mark {
    /// Marks the current end of the log.
    pub fn now() -> Result<Self> {
        let log = std::fs::metadata(variable("RIVVEN_E2E_AUDIT_LOG")?)?;
        Ok(Self {
            file: log.ino(),
            at: log.len(),
        })
    }

    /// Counts the requests of `user` since the mark, by verb and path. A dry run stores nothing, so
    /// its verb is `dry-run`. Omits lease and watch renewals, which even an idle operator needs.
    pub fn requests(&self, user: &str) -> Result<BTreeMap<String, usize>> {
        let mut log = File::open(variable("RIVVEN_E2E_AUDIT_LOG")?)?;
        // After a log rotation, the old offset would wrongly show no requests.
        ensure!(
            log.metadata()?.ino() == self.file,
            "the audit log was begun anew meanwhile"
        );
        log.seek(SeekFrom::Start(self.at))?;
        let mut counts = BTreeMap::new();
        for line in BufReader::new(log).lines() {
            // The last line may be incomplete.
            let Ok(event) = serde_json::from_str::<Value>(&line?) else {
                continue;
            };
            let text = |pointer: &str| {
                event
                    .pointer(pointer)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            let renewal = text("/objectRef/resource") == "leases" || text("/verb") == "watch";
            if text("/user/username") != user || renewal || text("/stage") != "ResponseComplete" {
                continue;
            }
            let uri = text("/requestURI");
            let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
            let verb = if query.contains("dryRun=") {
                "dry-run"
            } else {
                text("/verb")
            };
            *counts.entry(format!("{verb} {path}")).or_insert(0) += 1;
        }
        Ok(counts)
    }
}
