//! A place in a partition, as people name it.

use std::ops::Range;

use anyhow::{Result, ensure};
use chrono::{DateTime, TimeDelta, Utc};
use rivven_broker_client::Partition;

use super::tunnel::Broker;
use crate::duration;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Position {
    Start,
    End,
    Offset(u64),
    /// The first record at or after this time.
    Time(DateTime<Utc>),
}

impl Position {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "start" | "beginning" | "earliest" | "oldest" => Ok(Self::Start),
            "end" | "latest" | "newest" => Ok(Self::End),
            _ if text.starts_with('-') => Err("omit the minus of an age; for the last records, use consume --tail"),
            _ => text.parse().ok().map(Self::Offset).or_else(|| time(text).map(Self::Time))
                .ok_or("use start, end, an offset, a time like 2026-01-31T12:00:00Z, or an age like 30m"),
        }
    }

    /// Finds the offset. A search by time blocks the partition's producers, so call this only once.
    pub async fn find(
        self,
        broker: &mut Broker,
        partition: &Partition,
        bounds: &Range<u64>,
    ) -> Result<u64> {
        let Range { start, end } = *bounds;
        match self {
            Self::Start => Ok(start),
            Self::End => Ok(end),
            Self::Offset(offset) => {
                ensure!(
                    (start..=end).contains(&offset),
                    "{partition} starts at offset {start} and ends at {end}, so it has no offset {offset}; name another one, or select a partition with --partition"
                );
                Ok(offset)
            }
            Self::Time(time) => {
                // The broker also finds deleted records, and those behind an open transaction.
                let found = broker.offset_at(partition, time.timestamp_millis()).await?;
                Ok(found.unwrap_or(end).clamp(start, end))
            }
        }
    }
}

/// Parses a time in RFC 3339, a date in UTC, or an age.
fn time(text: &str) -> Option<DateTime<Utc>> {
    match duration::parse(text) {
        Ok(age) => Utc::now().checked_sub_signed(TimeDelta::from_std(age).ok()?),
        Err(_) => text
            .parse()
            .or_else(|_| format!("{text}T00:00:00Z").parse())
            .ok(),
    }
}
