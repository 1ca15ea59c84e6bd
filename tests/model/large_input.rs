//! The largest specs never block a thread for long, and large Secrets stay within their memory budget.

use std::cell::Cell;
use std::fmt::Debug;
use std::time::Duration;

use k8s_openapi::ByteString;
use rivven_sim::Verb;
use rivven_test_support::bounds;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::span::Id;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::support::connects::CONNECTS;
use crate::support::{World, backup, change, connect, released, status};

/// Returns how long a reconcile may block its thread.
///
/// On a busy machine even processor time grows severalfold, so the exact bound needs an idle machine. The
/// bugs that these tests guard against took seconds.
fn limit() -> Duration {
    Duration::from_millis(bounds::limit(100, 1000))
}

thread_local! {
    static ENTERED: Cell<Duration> = Cell::default();
    static LONGEST: Cell<Duration> = Cell::default();
    static COMPARISONS: Cell<Comparisons> = Cell::default();
}

/// Returns the thread's processor time, which excludes other tests on the machine.
fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// kube-runtime enters the span of a reconcile for each poll.
struct PollTimer;

impl<S: Subscriber> Layer<S> for PollTimer {
    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        ENTERED.set(thread_time());
    }

    fn on_exit(&self, _: &Id, _: Context<'_, S>) {
        LONGEST.set(
            LONGEST
                .get()
                .max(thread_time().saturating_sub(ENTERED.get())),
        );
    }
}

/// How many pairs of pattern and topic the operator has compared.
#[derive(Clone, Copy, Debug, Default)]
struct Comparisons {
    total: u64,
    in_this_poll: u64,
    most_in_a_poll: u64,
}

impl Visit for Comparisons {
    fn record_u64(&mut self, _: &Field, count: u64) {
        self.total += count;
        self.in_this_poll += count;
        self.most_in_a_poll = self.most_in_a_poll.max(self.in_this_poll);
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// Unlike a time, its counts do not depend on the machine and its load.
struct ComparisonCounter;

impl<S: Subscriber> Layer<S> for ComparisonCounter {
    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        COMPARISONS.set(Comparisons {
            in_this_poll: 0,
            ..COMPARISONS.get()
        });
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut comparisons = COMPARISONS.get();
        event.record(&mut comparisons);
        COMPARISONS.set(comparisons);
    }
}

/// Shows the `meter` each poll of a reconcile and each batch of comparisons, until the operator is idle.
async fn settle_with(world: &World, meter: impl Layer<Registry> + Send + Sync) {
    // With only one subscriber, `tracing` would let another thread disable the span globally.
    let _second = Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let meter = meter.with_filter(filter_fn(|it| {
        it.name() == "reconciling object" || it.fields().field("comparisons").is_some()
    }));
    let _measuring = tracing::subscriber::set_default(tracing_subscriber::registry().with(meter));
    world.settle().await.unwrap();
}

async fn settles_with_few_comparisons(world: &World, limit: u64) {
    settle_with(world, ComparisonCounter).await;
    let counted = COMPARISONS.take();
    println!("{counted:?}");
    assert!(
        (1..=1000).contains(&counted.most_in_a_poll) && counted.total <= limit,
        "{counted:?}"
    );
}

async fn settles_in_short_polls(world: &World, what: &str) {
    settle_with(world, PollTimer).await;
    let longest = LONGEST.take();
    println!("{what}: a reconcile held its thread for at most {longest:.1?}");
    assert!(
        !longest.is_zero() && longest < limit(),
        "{what}: {longest:?}"
    );
}

async fn with_topics(count: u32) -> World {
    let world: World = World::with_resync(Duration::from_mins(1));
    world.apply_and_settle(released()).await;
    for nth in 0..count {
        world
            .fleet
            .create(&format!("{}-{nth:04}", "a".repeat(55)), 1);
    }
    world
}

/// Returns as many sinks as the CRD allows.
fn sinks(topics: impl Fn(usize) -> Vec<String>) -> Vec<Value> {
    let sink = |nth| json!({ "name": format!("s{nth}"), "connector": "stdout", "consumerGroup": "g", "topics": topics(nth) });
    (0..100).map(sink).collect()
}

fn secret(world: &World, name: &str, data: &Value) {
    world.apply(
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": data }),
    );
}

/// `serde_json` before 1.0.157 parsed the value of this key again, each time with a new limit of depth.
#[tokio::test(start_paused = true)]
async fn json_that_is_nested_through_strings_does_not_overflow_the_stack() {
    const KEY: &str = "$serde_json::private::RawValue";
    let mut nested = "1".to_owned();
    for _ in 0..200 {
        let text = ["[".repeat(100), nested, "]".repeat(100)].concat();
        let escaped = text.replace('\\', "\\u005c").replace('"', "\\u0022");
        nested = format!(r#"{{"{KEY}":"{escaped}"}}"#);
    }
    let world: World = World::started();
    let mut guest = connect(&json!({ "sinks": sinks(|_| vec!["orders".to_owned()])[..1] }));
    guest["spec"]["sinks"][0]["config"] = json!({ "extra": { KEY: nested } });
    world.apply(guest);
    world.apply_and_settle(released()).await;
    assert_eq!(status(&world)["phase"], "Ready");
    assert!(world.status(CONNECTS, "p")["phase"].is_string());
}

mod benchmark {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn maintenance_windows_that_never_open_do_not_block_a_thread() {
        let world = with_topics(0).await;
        // The second schedule is in the hour that daylight saving time skips.
        for schedule in ["0 0 31 2,4,6,9,11 *", "* 2 * 3 0L"] {
            let window = json!({ "schedule": schedule, "timeZone": "Europe/Berlin", "durationMinutes": 60, "freeDisk": true });
            change(
                &world,
                &json!({ "maintenanceWindows": vec![window; 16], "config": { "logLevel": "debug" } }),
            );
            settles_in_short_polls(&world, schedule).await;
            assert_ne!(status(&world)["reason"], "AsWanted");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn secret_key_names_and_per_connector_copies_count_toward_the_size_limits() {
        let world = with_topics(0).await;
        let keys: Map<_, _> = (0..1000)
            .map(|nth| (format!("{nth:0200}"), json!("")))
            .collect();
        secret(&world, "keys", &json!(keys));
        secret(
            &world,
            "value",
            &json!({ "a": ByteString(vec![b'x'; 1_000_000]) }),
        );
        for (name, problem) in [
            ("keys", "have more keys"),
            ("value", "a copy for each connector"),
        ] {
            let mut sinks = sinks(|_| vec!["t".to_owned()]);
            for sink in &mut sinks {
                sink["configSecretRef"] = json!(name);
            }
            world.apply(connect(&json!({ "sinks": sinks })));
            settles_in_short_polls(&world, name).await;
            let message = world.status(CONNECTS, "p")["message"].to_string();
            assert!(message.contains(problem), "{message}");
        }
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn topic_matches_that_overflow_a_config_map_are_reported_and_stop_no_worker() {
        let world = with_topics(10_000).await;
        // The operator has cached a listing from before these topics.
        world.pass(60).await;
        let sinks = sinks(|_| vec!["*a".repeat(55) + &"*".repeat(145)]);
        world.apply(connect(&json!({ "sinks": sinks[..1] })));
        // The requested sinks and those in force are each matched once, however many reconciles follow.
        settles_with_few_comparisons(&world, 20_000).await;
        let workers = world.list("deployments.apps");
        world.apply(connect(&json!({ "sinks": sinks })));
        // There are a million matches, and the ConfigMap is full within the first 15,000.
        settles_with_few_comparisons(&world, 30_000).await;
        let message = world.status(CONNECTS, "p")["message"].to_string();
        assert!(message.contains("use narrower patterns"), "{message}");
        assert!(workers.len() == 1 && workers == world.list("deployments.apps"));
    }

    mod benchmark {
        use super::*;

        #[tokio::test(start_paused = true)]
        async fn ten_thousand_patterns_on_ten_thousand_topics_do_not_block_a_thread() {
            let world = with_topics(10_000).await;
            let sinks = sinks(|sink| {
                (0..bounds::limit(100, 10))
                    .map(|nth| format!("*a*{sink:02}{nth:02}"))
                    .collect()
            });
            world.apply(connect(&json!({ "replicas": 10, "sinks": sinks })));
            settles_in_short_polls(&world, "many patterns").await;
            let status = world.status(CONNECTS, "p");
            assert_eq!(status["running"], "100/100", "{}", status["message"]);
        }

        #[tokio::test(start_paused = true)]
        async fn the_most_connectors_on_the_most_workers_do_not_block_a_thread() {
            let world = with_topics(10_000).await;
            let patterns = bounds::limit(5, 1);
            let sinks = sinks(|sink| vec![format!("{}-{sink:02}*", "*a".repeat(55)); patterns]);
            let source =
                |nth| json!({ "name": format!("s{nth}"), "connector": "datagen", "topic": "t" });
            let sources: Vec<Value> = (0..100).map(source).collect();
            world.apply(connect(
                &json!({ "replicas": 99, "sources": sources, "sinks": sinks }),
            ));
            settles_in_short_polls(&world, "200 connectors on 99 workers").await;
            assert_eq!(world.status(CONNECTS, "p")["running"], "200/200");
        }

        #[tokio::test(start_paused = true)]
        async fn secrets_beyond_the_cache_budget_are_read_again_and_backups_cache_none() {
            let world = with_topics(0).await;
            let rereads = async || {
                world.settle().await.unwrap();
                let reads = || {
                    world
                        .log()
                        .only(|entry| entry.verb == Verb::Get && entry.key.plural == "secrets")
                        .0
                        .len()
                };
                let before = reads();
                tokio::time::sleep(world.resync).await;
                reads() - before
            };
            let names = ["a", "b", "c", "d", "e"];
            for name in names {
                secret(
                    &world,
                    name,
                    &json!({ "a": ByteString(vec![b'x'; 1_000_000]) }),
                );
                let mut backup = backup(
                    &json!({ "suspend": true, "destination": { "url": "s3://a/b", "secretName": name } }),
                );
                backup["metadata"]["name"] = json!(name);
                world.apply(backup);
            }
            assert_eq!(rereads().await, 0);
            for name in names {
                let source = json!({ "name": "a", "connector": "datagen", "topic": "t", "configSecretRef": name });
                let mut connect = connect(&json!({ "sources": [source] }));
                connect["metadata"]["name"] = json!(name);
                world.apply(connect);
            }
            assert!(rereads().await > 0);
            assert_eq!(names.map(|name| world.phase(CONNECTS, name)), ["Ready"; 5]);
        }
    }
}
