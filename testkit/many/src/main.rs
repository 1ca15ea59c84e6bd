//! Measures how fast the operator creates many topics, how many writes each topic costs, and that it is
//! idle afterwards. The baselines are two bare loops: only broker calls, and only API server writes.
//!
//! This is its own binary, because the bare loops must be optimized too. The API server and the brokers
//! get separate processors, as they would have separate machines. Otherwise each bare loop would have
//! all processors, while under the operator the API writes and the brokers share them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::AsyncBufReadExt;
use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchParams};
use kube::{Api, Client, ResourceExt};
use rivven_e2e::audit::Mark;
use rivven_e2e::{Place, operator, variable, wait};
use rivven_operator::api::{Phase, RivvenTopic};
use rivven_test_support::bounds;
use serde_json::json;
use tokio::process::Command;

/// The operator's number of concurrent reconciles.
const AT_ONCE: usize = 16;
/// The operator's API writes per topic: metadata and status. Many topics share one Event.
const WRITES: usize = 2;
/// The published rate of Strimzi's topic operator, in topics per second.
const STRIMZI: f64 = 16.7;
/// A topic's default configuration, in the broker's keys.
const CONFIG: [(&str, &str); 7] = [
    ("retention.ms", "604800000"),
    ("retention.bytes", "-1"),
    ("segment.bytes", "1073741824"),
    ("cleanup.policy", "delete"),
    ("compression.type", "lz4"),
    ("min.insync.replicas", "1"),
    ("max.message.bytes", "1048576"),
];
/// The measured clusters: name, and kind of broker.
const BROKERS: [(&str, &str); 2] = [("one", "released broker"), ("x", "test brokers")];
const RESYNC: Duration = Duration::from_secs(15);

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (count, only) = (
        args.next().context("how many topics")?.parse()?,
        args.next().unwrap_or_default(),
    );
    let brokers: Vec<_> = BROKERS
        .into_iter()
        .filter(|(_, kind)| kind.contains(&only))
        .collect();
    ensure!(!brokers.is_empty(), "there are no {only} brokers");
    processors(Some(std::process::id())).await?;
    let measured = Box::pin(measure_all(count, &brokers)).await;
    processors(None).await?;
    measured
}

/// Pins the API server to its own CPUs, and process `apart` to the brokers' CPUs. `None` unpins them.
async fn processors(apart: Option<u32>) -> Result<()> {
    let script = format!("{}/tests/cluster/apart.sh", variable("RIVVEN_E2E_ROOT")?);
    let status = Command::new(script)
        .args(apart.map(|id| id.to_string()))
        .status()
        .await?;
    ensure!(status.success(), "apart.sh: {status}");
    Ok(())
}

async fn measure_all(count: usize, brokers: &[(&str, &str)]) -> Result<()> {
    for &(cluster, kind) in brokers {
        operator::ensure(&[]).await?;
        let place = Place::alone(&format!("many-{cluster}")).await?;
        // The bare loop gets its own brokers, because creating a topic slows down as topics accumulate.
        let other = format!("{cluster}-bare");
        futures::try_join!(
            serving(&place, cluster, kind),
            serving(&place, &other, kind)
        )?;
        let brokers = bare_client(&place, &other, count).await?;
        println!("{kind}: {count} topics by the published client: {brokers:.1} a second");
        measure(&place, cluster, kind, count, brokers).await?;
        place.done().await?;
    }
    operator::ensure(&[]).await.map(drop)
}

/// Creates a cluster without topics, and waits until it is Ready.
async fn serving(place: &Place, cluster: &str, kind: &str) -> Result<()> {
    // Use folders, because a file system on a loop device would use as much CPU as the brokers.
    let storage = json!({ "size": "1Gi", "storageClassName": "rivven-folder" });
    let mut spec = json!({ "externalAccess": { "type": "NodePort" }, "storage": storage });
    if kind == BROKERS[0].1 {
        place.cluster(cluster, spec).await?;
    } else {
        // The published client cannot set a replication factor, and the operator's topics have one
        // replica.
        spec["config"] = json!({ "defaultReplicationFactor": 1, "minInsyncReplicas": 1 });
        place.clustered(cluster, spec).await?;
    }
    place.cluster_is(cluster, Phase::Ready).await.map(drop)
}

async fn measure(
    place: &Place,
    cluster: &str,
    kind: &str,
    count: usize,
    brokers: f64,
) -> Result<()> {
    let writes = bare_writes(place, cluster, count).await?;
    println!("{kind}: {count} times {WRITES} writes by a plain client: {writes:.1} a second");
    let mark = Mark::now()?;
    let rate = by_the_operator(place, cluster, count).await?;
    let requests = mark.requests(operator::USER)?;
    let written = |verb: &str| -> usize {
        requests
            .iter()
            .filter(|(request, _)| request.starts_with(verb))
            .map(|(_, count)| count)
            .sum()
    };
    let all = written("create") + written("patch") + written("update");
    let per_topic = ratio(all, count);
    let slower = brokers.min(writes);
    println!(
        "{kind}: {count} topics by the operator: {rate:.1} a second (Strimzi's: {STRIMZI}), {:.2} of the slower bare loop, {per_topic:.2} writes a topic",
        rate / slower,
    );
    ensure!(
        (per_topic - ratio(WRITES, 1)).abs() <= 0.2,
        "{per_topic:.2} writes a topic: {}",
        few(&requests)
    );
    // The time includes the operator's startup, which matters more when there are few topics.
    let least = bounds::limit(if count < 1000 { 0.5 } else { 0.8 }, 0.1);
    ensure!(
        rate >= least * slower,
        "{rate:.1} a second is less than {least} of {slower:.1}"
    );

    silent(place, kind, count).await
}

#[allow(clippy::cast_precision_loss, reason = "counts of topics")]
fn ratio(of: usize, to: usize) -> f64 {
    of as f64 / to as f64
}

/// Counts requests by verb, because each topic has its own path.
fn few(requests: &BTreeMap<String, usize>) -> String {
    let mut verbs = BTreeMap::<&str, usize>::new();
    for (request, count) in requests {
        *verbs
            .entry(request.split(' ').next().unwrap_or_default())
            .or_default() += count;
    }
    format!("{verbs:?}")
}

/// Runs `count` jobs concurrently, and returns the jobs per second.
async fn rate<F>(count: usize, work: impl FnMut(usize) -> F) -> Result<f64>
where
    F: Future<Output = Result<()>>,
{
    let began = Instant::now();
    stream::iter((0..count).map(work))
        .buffer_unordered(AT_ONCE)
        .try_collect::<Vec<()>>()
        .await?;
    Ok(ratio(count, 1) / began.elapsed().as_secs_f64())
}

/// Measures how many topics per second the published client creates. It connects from this machine to
/// the brokers' node, with one connection per concurrent worker.
async fn bare_client(place: &Place, cluster: &str, count: usize) -> Result<f64> {
    let address = wait::until("an address", || async {
        let brokers = place.status(cluster).await?.brokers;
        let alone = brokers.len() == 1;
        Ok(brokers
            .into_iter()
            .find(|broker| broker.leader || alone)
            .and_then(|b| b.external.first().cloned()))
    })
    .await?;
    let next = AtomicUsize::new(0);
    let began = Instant::now();
    let workers = (0..AT_ONCE).map(|_| async {
        let mut client = wait::until("the port open", || async {
            Ok(rivven_client::Client::connect(&address).await.ok())
        })
        .await?;
        loop {
            let nth = next.fetch_add(1, Ordering::Relaxed);
            if nth >= count {
                return anyhow::Ok(());
            }
            let name = format!("bare-{nth}");
            while let Err(error) = client.create_topic(&name, Some(1)).await {
                let words = error.to_string();
                if words.contains("already exists") {
                    break;
                }
                // Overloaded brokers may commit nothing for a while.
                ensure!(words.contains("COORDINATOR_NOT_AVAILABLE"), "{words}");
            }
            let config = CONFIG.map(|(key, value)| (key, Some(value)));
            while let Err(error) = client.alter_topic_config(&name, &config).await {
                let words = error.to_string();
                ensure!(words.contains("COORDINATOR_NOT_AVAILABLE"), "{words}");
            }
        }
    });
    futures::future::try_join_all(workers).await?;
    Ok(ratio(count, 1) / began.elapsed().as_secs_f64())
}

async fn operate(client: &Client, replicas: u32) -> Result<()> {
    let api = Api::<Deployment>::namespaced(client.clone(), operator::NAMESPACE);
    let patch = Patch::Merge(json!({ "spec": { "replicas": replicas } }));
    api.patch(operator::RELEASE, &PatchParams::default(), &patch)
        .await?;
    wait::until("the operator's pods", || async {
        Ok((operator::everywhere(client).pods().await?.len() == replicas as usize).then_some(()))
    })
    .await
}

fn topic(place: &Place, cluster: &str, name: &str) -> Result<RivvenTopic> {
    Ok(serde_json::from_value(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenTopic",
        "metadata": { "name": name, "namespace": place.namespace },
        "spec": { "clusterRef": { "name": cluster } },
    }))?)
}

/// Creates `count` topics with this name prefix. Returns the version from which to watch them.
async fn create(place: &Place, cluster: &str, prefix: &str, count: usize) -> Result<String> {
    let api = place.api::<RivvenTopic>();
    let one = |nth| {
        let (api, object) = (&api, topic(place, cluster, &format!("{prefix}{nth}")));
        async move {
            api.create(&PostParams::default(), &object?).await?;
            Ok(())
        }
    };
    rate(count, one).await?;
    version(&api).await
}

/// Measures a plain client that sends only the operator's API writes for each topic, with the same
/// content and the same watch. The objects exist beforehand, as they do for the operator.
async fn bare_writes(place: &Place, cluster: &str, count: usize) -> Result<f64> {
    let api = place.api::<RivvenTopic>();
    // A topic that the operator reconciled is the template for the writes.
    api.create(&PostParams::default(), &topic(place, cluster, "model")?)
        .await?;
    let model = place.topic_is("model", Phase::Ready).await?;
    let status = serde_json::to_value(&model.status)?;
    let mark = json!({ "metadata": { "annotations": model.annotations(), "finalizers": ["example.com/plain"] } });
    operate(&place.client, 0).await?;

    let version = create(place, cluster, "plain-", count).await?;
    let name = |nth: usize| format!("plain-{nth}");
    let params = PatchParams::default();
    let write = |nth| {
        let (api, params, name) = (&api, &params, name(nth));
        let (mark, status) = (
            Patch::Merge(mark.clone()),
            Patch::Merge(json!({ "status": status })),
        );
        async move {
            api.patch_metadata(&name, params, &mark).await?;
            api.patch_status(&name, params, &status).await?;
            Ok(())
        }
    };
    let began = Instant::now();
    futures::try_join!(
        rate(count, write),
        all_ready(place, version, "plain-", count)
    )?;
    let made = ratio(count, 1) / began.elapsed().as_secs_f64();
    let free = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
    let release = |nth| {
        let (api, params, free, name) = (&api, &params, &free, name(nth));
        async move {
            api.delete(&name, &DeleteParams::default()).await?;
            api.patch_metadata(&name, params, free).await?;
            Ok(())
        }
    };
    rate(count, release).await?;
    Ok(made)
}

async fn version(api: &Api<RivvenTopic>) -> Result<String> {
    Ok(api
        .list_metadata(&ListParams::default().limit(1))
        .await?
        .metadata
        .resource_version
        .unwrap_or_default())
}

/// Watches until `count` topics with this prefix are Ready. Searches the raw text, because parsing each
/// object would cost as much as creating it.
async fn all_ready(place: &Place, mut version: String, prefix: &str, count: usize) -> Result<()> {
    let between = |text: &str, before: &str| {
        let (_, rest) = text.split_once(before)?;
        Some(rest.split_once('"')?.0.to_owned())
    };
    let path = format!(
        "/apis/rivven.io/v1alpha1/namespaces/{}/rivventopics",
        place.namespace
    );
    let mut ready = BTreeSet::new();
    loop {
        let params = WatchParams::default().timeout(290).disable_bookmarks();
        let request = kube::core::Request::new(path.clone()).watch(&params, &version)?;
        let mut lines = std::pin::pin!(place.client.request_stream(request).await?.lines());
        while let Some(line) = lines.next().await {
            let line = line?;
            version = between(&line, r#""resourceVersion":""#).unwrap_or(version);
            if line.contains(r#""phase":"Ready""#) {
                ready.extend(between(&line, &format!(r#""name":"{prefix}"#)));
            }
            if ready.len() == count {
                return Ok(());
            }
        }
    }
}

/// The operator's topics per second, timed from its leader election until all existing topics are Ready.
async fn by_the_operator(place: &Place, cluster: &str, count: usize) -> Result<f64> {
    operate(&place.client, 0).await?;
    let version = create(place, cluster, "t-", count).await?;
    operate(&place.client, 1).await?;
    operator::everywhere(&place.client).leading().await?;
    let began = Instant::now();
    all_ready(place, version, "t-", count).await?;
    Ok(ratio(count, 1) / began.elapsed().as_secs_f64())
}

/// Counts the operator's broker calls so far, by operation.
async fn calls(client: &Client) -> Result<BTreeMap<String, u64>> {
    let pod = operator::everywhere(client)
        .pods()
        .await?
        .first()
        .context("the operator's pod")?
        .name_any();
    let path = format!(
        "/api/v1/namespaces/{}/pods/{pod}:8080/proxy/metrics",
        operator::NAMESPACE
    );
    let text = client
        .request_text(http::Request::get(path).body(Vec::new())?)
        .await?;
    let calls = text.lines().filter_map(|line| {
        let rest = line.strip_prefix("rivven_operator_broker_calls_total{operation=\"")?;
        let (operation, rest) = rest.split_once('"')?;
        Some((
            operation.to_owned(),
            rest.rsplit(' ').next()?.parse::<f64>().ok()?,
        ))
    });
    let mut sums = BTreeMap::new();
    for (operation, count) in calls {
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a counter"
        )]
        let count = count as u64;
        *sums.entry(operation).or_insert(0) += count;
    }
    Ok(sums)
}

/// Checks that a resync sends no request to the API server, and queries no topic individually.
async fn silent(place: &Place, kind: &str, count: usize) -> Result<()> {
    let made = operator::resident_kib()?;
    // Shorten the resync only now, or finished topics would be rechecked while others are created.
    operator::ensure(&[&format!("resyncSeconds={}", RESYNC.as_secs())]).await?;
    wait::until("quiet", || async {
        let mark = Mark::now()?;
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok(mark.requests(operator::USER)?.is_empty().then_some(()))
    })
    .await?;
    let (mark, before) = (Mark::now()?, calls(&place.client).await?);
    // Sleep long enough for one resync of every object, including the 10% jitter.
    tokio::time::sleep(RESYNC.mul_f64(1.2)).await;
    let requests = mark.requests(operator::USER)?;
    let mut more = calls(&place.client).await?;
    for (operation, count) in &mut more {
        *count -= before.get(operation).copied().unwrap_or(0);
    }
    more.retain(|_, count| *count > 0);
    println!(
        "{kind}: {count} idle topics, one resync: {} requests; broker calls: {more:?}; {} KiB resident, {made} KiB when they were made",
        requests.values().sum::<usize>(),
        operator::resident_kib()?
    );
    ensure!(requests.is_empty(), "{}", few(&requests));
    ensure!(
        !more.contains_key("describe_topic"),
        "topics are asked for one by one: {more:?}"
    );
    Ok(())
}
