//! Measures the API requests that everyday operations cost, and how soon a cluster's first topic is Ready.

use std::collections::BTreeMap;

use anyhow::Result;
use rivven_e2e::audit::Mark;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::{Phase, RivvenCluster, RivvenTopic, RivvenUser};
use rivven_test_support::budgets::{self, Budget};
use serde_json::json;

use crate::page::{self, Spread, number};
use crate::setup::Setup;
use crate::{bare, usage, watch};

const MAX_TOPIC_MILLISECONDS: f64 = 500.0;

/// The kinds of requests, in the order of the table.
const KINDS: [&str; 4] = [
    "Other writes",
    "Status writes",
    "Events",
    "Reads and dry runs",
];

/// How often each request was sent, by its verb and path.
type Requests = BTreeMap<String, usize>;

#[derive(Default)]
struct Run {
    /// By the operation.
    requests: BTreeMap<&'static str, Requests>,
    resident_mib: f64,
    topic_milliseconds: f64,
}

impl Run {
    fn count(&self, budget: Budget, holds: impl Fn(&str) -> bool) -> f64 {
        let requests = self.requests.get(budget.operation).into_iter().flatten();
        let matching = requests.filter(|(request, _)| holds(request));
        number(matching.map(|(_, count)| count).sum())
    }

    /// Records the requests from the start of an operation until the operator is idle.
    async fn record(
        &mut self,
        budget: Budget,
        operation: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        watch::operator_idle().await?;
        let mark = Mark::now()?;
        Box::pin(operation).await?;
        watch::operator_idle().await?;
        let requests = mark.requests(operator::USER)?;
        if requests.values().sum::<usize>() > budget.requests {
            println!("{} exceeds its budget: {requests:#?}", budget.operation);
        }
        self.requests.insert(budget.operation, requests);
        Ok(())
    }
}

pub async fn measure(runs: u32) -> Result<String> {
    operator::ensure(&[]).await?;
    // Copying also waits out the operator's startup, during which it sends no requests to brokers.
    let objects = bare::Objects::copy().await?.count();
    let mut all = Vec::new();
    for _ in 0..runs {
        let mut run = Run::default();
        Box::pin(first_cluster(&mut run)).await?;
        Box::pin(changes(&mut run)).await?;
        Box::pin(secured_cluster(&mut run)).await?;
        all.push(run);
    }
    let head = format!("Median of {runs} (least to most)");
    let total = |budget| Spread::of(&all, |run| run.count(budget, |_| true));
    let titles = [head.as_str(), "Budget", "Requests"]
        .into_iter()
        .chain(KINDS);
    let mut rows = vec![titles.map(str::to_owned).collect()];
    for budget in budgets::ALL {
        let of_kind = |of| Spread::of(&all, |run| run.count(budget, |it| kind(it) == of));
        let mut row = vec![
            budget.operation.to_owned(),
            budget.requests.to_string(),
            total(budget).text(0),
        ];
        row.extend(KINDS.map(|of| format!("{:.0}", of_kind(of).median())));
        rows.push(row);
    }
    let topic = Spread::of(&all, |run| run.topic_milliseconds);
    let resident = Spread::of(&all, |run| run.resident_mib);
    let row = |title: &str, value: String| vec![title.to_owned(), value];
    let smallest = [
        row(&head, "The smallest cluster".to_owned()),
        row("Requests for its bare objects", objects.to_string()),
        row("Topic Ready after its cluster, ms", topic.text(0)),
        row("Operator's resident memory, MiB", resident.text(0)),
    ];
    let is_kept = |budget: Budget| total(budget).median() <= number(budget.requests);
    let targets = page::targets([
        (
            "each operation keeps its budget".to_owned(),
            budgets::ALL.into_iter().all(is_kept),
        ),
        (
            format!("a topic is Ready within {MAX_TOPIC_MILLISECONDS} ms of its cluster"),
            topic.median() <= MAX_TOPIC_MILLISECONDS,
        ),
    ]);
    Ok([page::table(&rows), page::table(&smallest), targets].join("\n"))
}

/// Returns the column that counts a request such as `get /api/v1/namespaces/a/secrets/b`.
fn kind(request: &str) -> &'static str {
    KINDS[match request.split(' ').next() {
        Some("get" | "list" | "dry-run") => 3,
        _ if request.contains("/events") => 2,
        _ if request.ends_with("/status") => 1,
        _ => 0,
    }]
}

/// Uses one cluster to count requests and another to time a topic, whose requests would skew the count.
async fn first_cluster(run: &mut Run) -> Result<()> {
    let place = Place::alone("requests").await?;
    let create = async {
        place.cluster("a", bare::spec()).await?;
        place.cluster_is("a", Phase::Ready).await.map(drop)
    };
    run.record(budgets::SMALLEST_CLUSTER, create).await?;
    run.resident_mib = usage::resident_mib(operator::pid()?)?;

    place.topic("orders", "b", json!({})).await?;
    let is_ready = |topic: &RivvenTopic| {
        topic.status.as_ref().and_then(|status| status.phase) == Some(Phase::Ready)
    };
    let (cluster, topic, _) = futures::try_join!(
        watch::all_ready(place.api(), 2, watch::is_cluster_ready),
        watch::all_ready(place.api(), 1, is_ready),
        place.cluster("b", bare::spec()),
    )?;
    run.topic_milliseconds = (topic - cluster).as_secs_f64() * 1000.0;
    watch::delete(&place).await
}

/// This cluster's volume is not a folder, so that it can grow.
async fn changes(run: &mut Run) -> Result<()> {
    let place = Place::alone("changes").await?;
    place.ready_cluster("x").await?;
    let expand = async {
        place.resize("x", "400Mi").await?;
        place.as_wanted("x").await.map(drop)
    };
    run.record(budgets::EXPANSION, expand).await?;

    place.ready_topic("orders", 1).await?;
    let before = place.pods("x").await?;
    let restart = async {
        let key = "rivven.io/restarted-at";
        place.annotate::<RivvenCluster>("x", key, "now").await?;
        place.restarted("x", &before).await?;
        place.topic_is("orders", Phase::Ready).await.map(drop)
    };
    run.record(budgets::RESTART, restart).await?;

    let sink = json!({ "name": "out", "connector": "stdout", "topics": ["orders"], "consumerGroup": "out" });
    let connect = async {
        let spec = json!({ "image": "bundled", "sinks": [sink] });
        place.pipeline("p", "x", spec).await?;
        let ready = place.pipeline_reports("p", |it| it.phase == Some(Phase::Ready));
        ready.await.map(drop)
    };
    run.record(budgets::CONNECT, connect).await?;
    watch::delete(&place).await
}

async fn secured_cluster(run: &mut Run) -> Result<()> {
    let place = Place::alone("secured").await?;
    let create = async {
        place.cluster("x", Setup::Secured.of(bare::spec())).await?;
        place.cluster_is("x", Phase::Ready).await.map(drop)
    };
    run.record(budgets::SECURED_CLUSTER, create).await?;

    let is_ready =
        |user: &RivvenUser| user.status.as_ref().and_then(|it| it.phase) == Some(Phase::Ready);
    let user = async {
        let spec = json!({ "clusterRef": { "name": "x" } });
        place.create_with::<RivvenUser>("app", spec).await?;
        let users = place.api();
        wait::watched("the user", &users, "app", |it| it.filter(is_ready))
            .await
            .map(drop)
    };
    run.record(budgets::USER, user).await?;
    watch::delete(&place).await
}
