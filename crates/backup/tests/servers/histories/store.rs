//! The faults of the store in a history.

use std::collections::{BTreeMap, BTreeSet};

use chrono::Utc;
use serde_json::Value;

use crate::bucket::{Asked, Files, Refusal};

#[derive(Default)]
pub struct Store {
    /// No file is deleted or overwritten until two further runs have begun.
    pub is_locked: bool,
    pub runs: u32,
    /// The run in which each file was written.
    pub written: BTreeMap<String, u32>,
    pub quota: Option<usize>,
    pub cold: BTreeSet<String>,
    /// A file whose checksum the store finds wrong.
    pub rotten: Option<String>,
    /// An intact file, and how many more requests for it fail.
    pub throttled: Option<(String, u32)>,
    /// After so many requests, all others get this answer.
    pub fails_after: Option<(u32, (u16, &'static str))>,
    /// The next write takes effect, but its response is lost.
    pub loses_response: bool,
    /// The contents of the findings that were written since the oracle last took them.
    pub findings: BTreeMap<String, Vec<Value>>,
}

pub fn size(files: &Files) -> usize {
    files.values().map(|(content, _)| content.len()).sum()
}

impl Store {
    pub fn refusal(&mut self, asked: &Asked, files: &mut Files) -> Refusal {
        match &mut self.fails_after {
            Some((0, answer)) => return Some(*answer),
            Some((left, _)) => *left -= 1,
            None => {}
        }
        let (name, exists) = (&asked.name, files.contains_key(&asked.name));
        if let Some((file, left @ 1..)) = &mut self.throttled
            && (asked.kind.as_str(), &*file) == ("GET", name)
        {
            *left -= 1;
            return Some((503, "SlowDown"));
        }
        let is_locked = self.is_locked && exists && self.runs < self.written[name] + 2;
        let is_full = self
            .quota
            .is_some_and(|it| size(files) + asked.body.len() > it);
        match asked.kind.as_str() {
            "GET" if exists && self.cold.contains(name) => Some((403, "InvalidObjectState")),
            "GET" if exists && self.rotten.as_ref() == Some(name) => Some((503, "SlowDownRead")),
            "PUT" | "DELETE" if is_locked => Some((403, "RetentionPolicyNotMet")),
            "PUT" if is_full => Some((403, "QuotaExceeded")),
            "PUT" => {
                self.cold.remove(name);
                self.rotten.take_if(|it| it == name);
                self.written.insert(name.clone(), self.runs);
                if name.contains("/missed/")
                    && let Ok(content) = serde_json::from_slice(&asked.body)
                {
                    self.findings.insert(name.clone(), content);
                }
                if exists || !std::mem::take(&mut self.loses_response) {
                    return None;
                }
                files.insert(name.clone(), (asked.body.clone(), Utc::now()));
                Some((504, "Timeout"))
            }
            _ => None,
        }
    }
}
