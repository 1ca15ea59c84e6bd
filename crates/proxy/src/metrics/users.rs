//! Counters by user and topic.

use std::collections::HashMap;
use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;

use super::encoding::{OTHER, Series};
use crate::log::printable;

/// With the longest names, the text stays below the 8 MiB that the operator reads.
const MAX_USERS: usize = 500;
const MAX_PAIRS: usize = 2000;
/// Clients without a login count as one user, so they cannot use up the labels of the others.
const MAX_TOPICS_PER_USER: usize = 500;

#[derive(Clone, Copy)]
pub(crate) enum Counter {
    Requests,
    Received,
    Sent,
    Refused,
    Audited,
}

/// In the order of [`Counter`].
const SERIES: [Series; 5] = [
    Series("rivven_proxy_requests_total", "Answered requests."),
    Series("rivven_proxy_request_bytes_total", "Bytes of requests."),
    Series("rivven_proxy_response_bytes_total", "Bytes of answers."),
    Series(
        "rivven_proxy_refusals_total",
        "Requests refused for lack of a login or a right.",
    ),
    Series(
        "rivven_proxy_audit_refusals_total",
        "Requests served only because the mode is Audit.",
    ),
];

#[derive(Debug, Default)]
pub(super) struct Users {
    /// The position in `rows`, by user and topic.
    index: HashMap<String, HashMap<String, usize>>,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    labels: [(&'static str, String); 2],
    counts: [u64; SERIES.len()],
}

impl Users {
    pub(super) fn add(
        &mut self,
        user: &str,
        topic: &str,
        is_known: bool,
        amounts: &[(Counter, usize)],
    ) {
        let row = self.row(user, topic, is_known);
        for &(counter, amount) in amounts {
            self.rows[row].counts[counter as usize] += amount as u64;
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        for (column, series) in SERIES.iter().enumerate() {
            let rows = self
                .rows
                .iter()
                .map(|it| (&it.labels[..], it.counts[column]));
            series.labelled(encoder, rows)?;
        }
        Ok(())
    }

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
        self.rows.push(Row {
            labels: [("user", printable(user)), ("topic", printable(topic))],
            counts: Default::default(),
        });
        self.index
            .entry(user.to_owned())
            .or_default()
            .insert(topic.to_owned(), row);
        row
    }
}
