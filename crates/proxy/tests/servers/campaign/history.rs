//! What the clients did and saw, and the checker of it.
//!
//! A line is `CLIENT EVENT VALUE...`, and a value is `TOPIC/KEY/NUMBER`, with growing numbers for each key.
//!
//! | Event | The values |
//! |---|---|
//! | `open` | are in a transaction whose commit was not requested |
//! | `sent` | may be stored, but only all or none |
//! | `acked` | were acknowledged, or committed |
//! | `read` | were returned to the group, with `read_committed` |
//! | `fetched` | were returned to the Python consumer, which sends no isolation level |

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

pub(super) const COMPACTED: &str = "prices";

/// The values of each partition.
pub(super) type Logs = Vec<Vec<String>>;
pub(super) type Findings = BTreeMap<&'static str, Vec<String>>;

#[derive(Clone)]
pub(super) struct History(pub(super) PathBuf);

fn lines(text: &str) -> impl Iterator<Item = (&str, &str, Vec<&str>)> {
    text.split_inclusive('\n').filter_map(|line| {
        let mut words = line.strip_suffix('\n')?.split_whitespace();
        Some((words.next()?, words.next()?, words.collect()))
    })
}

fn key_and_number(value: &str) -> (&str, u64) {
    let (key, number) = value.rsplit_once('/').unwrap();
    (key, number.parse().unwrap())
}

impl History {
    pub(super) fn new(path: PathBuf) -> Self {
        fs::write(&path, "").unwrap();
        Self(path)
    }

    pub(super) fn add(&self, client: &str, event: &str, values: &str) {
        let mut file = File::options().append(true).open(&self.0).unwrap();
        file.write_all(format!("{client} {event} {values}\n").as_bytes())
            .unwrap();
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.0).unwrap()
    }

    pub(super) fn length(&self) -> usize {
        self.text().lines().count()
    }

    pub(super) fn summary(&self) -> String {
        let (text, mut counts) = (self.text(), BTreeMap::<_, usize>::new());
        for (_, event, values) in lines(&text) {
            *counts.entry(event).or_default() += values.len();
        }
        format!("{counts:?}")
    }

    /// The clients without a success after so many lines.
    pub(super) fn stuck(&self, clients: &[&str], since: usize) -> Findings {
        let (text, mut findings) = (self.text(), Findings::new());
        let successes = lines(&text)
            .skip(since)
            .filter(|(_, event, _)| !["open", "sent"].contains(event));
        let active: HashSet<_> = successes.map(|(client, ..)| client).collect();
        for client in clients.iter().filter(|client| !active.contains(*client)) {
            findings
                .entry("stuck")
                .or_default()
                .push((*client).to_owned());
        }
        findings
    }

    pub(super) fn check(&self, logs: &Logs) -> Findings {
        check(&self.text(), logs)
    }
}

pub(super) fn check(history: &str, logs: &Logs) -> Findings {
    let mut findings = Findings::new();
    let mut report = |kind, value: &str| findings.entry(kind).or_default().push(value.to_owned());
    let stored: HashSet<_> = logs.iter().flatten().map(String::as_str).collect();
    let mut events = HashMap::<_, HashSet<_>>::new();
    for (_, event, values) in lines(history) {
        let found = values.iter().filter(|it| stored.contains(*it)).count();
        if event == "sent" && (1..values.len()).contains(&found) {
            report("partly committed", values[0]);
        }
        events.entry(event).or_default().extend(values);
    }
    let [sent, acked, read, fetched] =
        ["sent", "acked", "read", "fetched"].map(|it| events.remove(it).unwrap_or_default());
    let (mut seen, mut places, mut latest) = (HashSet::new(), HashMap::new(), HashMap::new());
    for (partition, log) in logs.iter().enumerate() {
        // A repeat is allowed, and a record whose request failed may arrive late.
        for value in log.iter().filter(|value| seen.insert(*value)) {
            let (key, number) = key_and_number(value);
            latest.insert(key, number);
            if acked.contains(value.as_str())
                && let Some(before) = places.insert(key, (partition, number))
                && (before.0 != partition || before.1 > number)
            {
                report("out of order", value);
            }
        }
    }
    for value in stored.union(&read).filter(|value| !sent.contains(*value)) {
        report("uncommitted", value);
    }
    for value in acked.union(&read) {
        let (key, number) = key_and_number(value);
        let is_replaced = key.starts_with(COMPACTED) && latest.get(key) > Some(&number);
        let is_fetched = fetched.is_empty() || fetched.contains(value);
        match (stored.contains(value), read.contains(value) && is_fetched) {
            (false, _) if !is_replaced => report("lost", value),
            (true, false) => report("not delivered", value),
            _ => {}
        }
    }
    findings
}
