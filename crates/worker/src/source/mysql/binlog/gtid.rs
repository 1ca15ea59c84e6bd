//! Global transaction IDs, which name the same transaction on all servers that replicate it.

use std::collections::BTreeMap;
use std::fmt::{Display, Formatter};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::bytes::Reader;

// The flags of MariaDB's GTID event, under its names.
const FL_STANDALONE: u8 = 1;
const FL_GROUP_COMMIT_ID: u8 = 2;
const FL_PREPARED_XA: u8 = 64;
const FL_COMPLETED_XA: u8 = 128;
// Those in its second byte of flags.
const FL_START_ALTER_E1: u8 = 2;
const FL_ROLLBACK_ALTER_E1: u8 = 8;

/// What MariaDB's GTID event says about the events that follow it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Group {
    /// They end with a commit.
    Transaction,
    /// They are one statement without a commit.
    Statement,
    /// With `binlog_alter_two_phase`, the log has an `ALTER TABLE` when it begins, and again when it is committed
    /// or rolled back. This is such a statement, but not its commit.
    UncommittedAlter,
}

pub(crate) enum Gtid {
    /// `source` is a server's UUID, perhaps with `:` and a tag.
    Mysql { source: String, number: u64 },
    Mariadb {
        domain: u32,
        server: u32,
        number: u64,
    },
}

/// Consecutive transaction numbers of one MySQL server, including both ends.
#[derive(Clone, Copy, PartialEq)]
struct Interval {
    first: u64,
    last: u64,
}

/// The last transaction of a MariaDB replication domain.
#[derive(Clone, Copy, PartialEq)]
struct DomainEnd {
    server: u32,
    number: u64,
}

/// The transactions up to some point of a log, in the server's notation.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Gtids {
    /// The transaction numbers of each source, as sorted inclusive ranges that do not touch.
    ranges: BTreeMap<String, Vec<Interval>>,
    /// The server and the number of each domain's last transaction.
    domains: BTreeMap<u32, DomainEnd>,
}

impl Gtid {
    pub(crate) fn of_mysql(uuid: [u8; 16], tag: Option<&str>, number: u64) -> Self {
        let parts = [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&uuid[part]));
        let tag = tag.map(|tag| format!(":{tag}")).unwrap_or_default();
        Self::Mysql {
            source: parts.join("-") + &tag,
            number,
        }
    }

    /// Parses a MariaDB GTID event.
    pub(crate) fn of_mariadb(server: u32, data: &[u8]) -> Result<(Self, Group)> {
        let mut reader = Reader(data);
        let number = reader.number(8)?;
        let domain = u32::from_le_bytes(reader.array()?);
        let flags = reader.byte()?;
        let group = if flags & FL_STANDALONE == 0 {
            Group::Transaction
        } else if is_uncommitted_alter(flags, reader.0) {
            Group::UncommittedAlter
        } else {
            Group::Statement
        };
        let gtid = Self::Mariadb {
            domain,
            server,
            number,
        };
        Ok((gtid, group))
    }
}

/// `rest` follows the first flags. Older servers end the event before the second flags, or fill it with zeros.
fn is_uncommitted_alter(flags: u8, rest: &[u8]) -> bool {
    let commit_id_bytes = if flags & FL_GROUP_COMMIT_ID == 0 {
        0
    } else {
        8
    };
    // The ID of an XA transaction would come before the second flags.
    flags & (FL_PREPARED_XA | FL_COMPLETED_XA) == 0
        && rest
            .get(commit_id_bytes)
            .is_some_and(|it| it & (FL_START_ALTER_E1 | FL_ROLLBACK_ALTER_E1) != 0)
}

impl Gtids {
    /// Parses a GTID set. Also accepts `gtid_owned`, where `#` and a session ID follow each number.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut set = Self::default();
        for entry in text
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
        {
            let Some((uuid, parts)) = entry.split_once(':') else {
                let mut parts = entry.split('-');
                let mut part = || parts.next().context("a GTID is incomplete");
                let domain = part()?.parse()?;
                set.domains.insert(
                    domain,
                    DomainEnd {
                        server: part()?.parse()?,
                        number: part()?.parse()?,
                    },
                );
                continue;
            };
            let mut source = uuid.to_lowercase();
            for part in parts.split(':') {
                if part.starts_with(|c: char| c.is_ascii_digit()) {
                    let range = part.split_once('#').map_or(part, |(range, _)| range);
                    let (first, last) = range.split_once('-').unwrap_or((range, range));
                    let first = first.parse()?;
                    let last = last.parse()?;
                    ensure!(first <= last, "a range of GTIDs is empty");
                    set.add_range(source.clone(), Interval { first, last });
                } else {
                    source = format!("{uuid}:{part}").to_lowercase();
                }
            }
        }
        Ok(set)
    }

    pub(crate) fn add(&mut self, gtid: Gtid) {
        match gtid {
            Gtid::Mysql { source, number } => self.add_range(
                source,
                Interval {
                    first: number,
                    last: number,
                },
            ),
            Gtid::Mariadb {
                domain,
                server,
                number,
            } => {
                self.domains.insert(domain, DomainEnd { server, number });
            }
        }
    }

    fn add_range(
        &mut self,
        source: String,
        Interval {
            mut first,
            mut last,
        }: Interval,
    ) {
        let ranges = self.ranges.entry(source).or_default();
        let start = ranges.partition_point(|range| range.last.saturating_add(1) < first);
        let end = ranges.partition_point(|range| range.first <= last.saturating_add(1));
        for range in ranges.drain(start..end) {
            first = first.min(range.first);
            last = last.max(range.last);
        }
        ranges.insert(start, Interval { first, last });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.domains.is_empty()
    }

    /// For MariaDB this compares only numbers. The server checks the rest when a reader connects.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        let has_range = |(source, Interval { first, last })| {
            self.ranges_of(source)
                .any(|range| range.first <= first && last <= range.last)
        };
        let has_domain = |(domain, end): (&u32, &DomainEnd)| {
            self.domains
                .get(domain)
                .is_some_and(|own| own.number >= end.number)
        };
        other.ranges().all(has_range) && other.domains.iter().all(has_domain)
    }

    /// Whether the two sets have a MySQL transaction in common.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        other.ranges().any(|(source, Interval { first, last })| {
            self.ranges_of(source)
                .any(|range| range.first <= last && first <= range.last)
        })
    }

    fn ranges_of(&self, source: &str) -> impl Iterator<Item = &Interval> {
        self.ranges.get(source).into_iter().flatten()
    }

    fn ranges(&self) -> impl Iterator<Item = (&str, Interval)> {
        let sources = self.ranges.iter();
        sources.flat_map(|(source, ranges)| ranges.iter().map(|range| (source.as_str(), *range)))
    }

    /// MySQL's notation for each source.
    pub(crate) fn sources(&self) -> impl Iterator<Item = String> {
        self.ranges.iter().map(|(source, ranges)| {
            let ranges: Vec<_> = ranges
                .iter()
                .map(|Interval { first, last }| format!("{first}-{last}"))
                .collect();
            format!("{source}:{}", ranges.join(":"))
        })
    }
}

impl Display for Gtids {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        let domains = self.domains.iter();
        let domains = domains
            .map(|(domain, DomainEnd { server, number })| format!("{domain}-{server}-{number}"));
        formatter.write_str(&self.sources().chain(domains).collect::<Vec<_>>().join(","))
    }
}

impl TryFrom<String> for Gtids {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        Self::parse(&text)
    }
}

impl From<Gtids> for String {
    fn from(set: Gtids) -> Self {
        set.to_string()
    }
}
