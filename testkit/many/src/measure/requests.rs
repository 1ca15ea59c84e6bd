//! Measures the API requests that creating one cluster costs, and how soon its first topic is Ready.

use std::collections::BTreeMap;

use anyhow::Result;
use rivven_e2e::audit::Mark;
use rivven_e2e::{Place, operator};
use rivven_operator::api::{Phase, RivvenTopic};
use serde_json::json;

use crate::page::{self, Spread, number};
use crate::{bare, usage, watch};

const MAX_REQUESTS: f64 = 18.0;
const MAX_TOPIC_MILLISECONDS: f64 = 500.0;

/// The kinds of requests, in the order of the table.
const KINDS: [&str; 5] = [
    "objects created",
    "finalizer and annotations",
    "status writes",
    "Events",
    "reads and others",
];

struct Run {
    requests: BTreeMap<String, usize>,
    resident_mib: f64,
    topic_milliseconds: f64,
}

impl Run {
    fn count(&self, holds: impl Fn(&str) -> bool) -> f64 {
        let matching = self.requests.iter().filter(|(request, _)| holds(request));
        number(matching.map(|(_, count)| count).sum())
    }
}

pub async fn measure(runs: u32) -> Result<String> {
    operator::ensure(&[]).await?;
    // Copying also waits out the operator's startup, during which it sends no requests to brokers.
    let objects = bare::Objects::copy().await?.count();
    let mut all = Vec::new();
    for _ in 0..runs {
        all.push(Box::pin(run()).await?);
    }
    let total = Spread::of(&all, |run| run.count(|_| true));
    let topic = Spread::of(&all, |run| run.topic_milliseconds);
    let row = |title: &str, operator: String, bare: &str| {
        vec![title.to_owned(), operator, bare.to_owned()]
    };
    let head = format!("Median of {runs} (least to most)");
    let mut rows = vec![
        row(&head, "Operator".to_owned(), "Bare objects"),
        row("Requests", total.text(0), &objects.to_string()),
    ];
    rows.extend(KINDS.map(|of| {
        let count = Spread::of(&all, |run| run.count(|request| kind(request) == of));
        row(&format!("– {of}"), count.text(0), "")
    }));
    let resident = Spread::of(&all, |run| run.resident_mib);
    rows.extend([
        row("Topic Ready after its cluster, ms", topic.text(0), ""),
        row("Resident memory, MiB", resident.text(0), ""),
    ]);
    let targets = page::targets([
        (
            format!("at most {MAX_REQUESTS} requests"),
            total.median() <= MAX_REQUESTS,
        ),
        (
            format!("a topic is Ready within {MAX_TOPIC_MILLISECONDS} ms of its cluster"),
            topic.median() <= MAX_TOPIC_MILLISECONDS,
        ),
    ]);
    Ok(format!("{}\n{targets}", page::table(&rows)))
}

/// Returns the table row that counts a request such as `get /api/v1/namespaces/a/secrets/b`.
fn kind(request: &str) -> &'static str {
    KINDS[match request.split(' ').next() {
        Some("create" | "patch") if request.contains("/events") => 3,
        Some("patch") if request.ends_with("/status") => 2,
        Some("patch") => 1,
        Some("create") if !request.ends_with("/token") => 0,
        _ => 4,
    }]
}

/// Uses one cluster to count requests and another to time a topic, whose requests would skew the count.
async fn run() -> Result<Run> {
    let place = Place::alone("requests").await?;
    watch::operator_idle().await?;
    let mark = Mark::now()?;
    place.cluster("a", bare::spec()).await?;
    place.cluster_is("a", Phase::Ready).await?;
    watch::operator_idle().await?;
    let requests = mark.requests(operator::USER)?;
    let resident_mib = usage::resident_mib(operator::pid()?)?;

    place.topic("orders", "b", json!({})).await?;
    let is_ready = |topic: &RivvenTopic| {
        topic.status.as_ref().and_then(|status| status.phase) == Some(Phase::Ready)
    };
    let (cluster, topic, _) = futures::try_join!(
        watch::all_ready(place.api(), 2, watch::is_cluster_ready),
        watch::all_ready(place.api(), 1, is_ready),
        place.cluster("b", bare::spec()),
    )?;
    watch::delete(&place).await?;
    Ok(Run {
        requests,
        resident_mib,
        topic_milliseconds: (topic - cluster).as_secs_f64() * 1000.0,
    })
}
