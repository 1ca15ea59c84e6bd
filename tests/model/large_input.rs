//! The largest specs never block a thread for long, and large Secrets stay within their memory budget.

use std::cell::Cell;
use std::time::Duration;

use k8s_openapi::ByteString;
use rivven_sim::Verb;
use rivven_test_support::bounds;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Map, Value, json};
use tracing::span::Id;
use tracing::{Dispatch, Subscriber};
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

async fn settles_in_short_polls(world: &World, what: &str) {
    // With only one subscriber, `tracing` would let another thread disable the span globally.
    let _second = Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let timer = PollTimer.with_filter(filter_fn(|span| span.name() == "reconciling object"));
    let _timing = tracing::subscriber::set_default(tracing_subscriber::registry().with(timer));
    world.settle().await.unwrap();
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

    mod benchmark {
        use super::*;

        #[tokio::test(start_paused = true)]
        async fn ten_thousand_patterns_on_ten_thousand_topics_do_not_block_a_thread() {
            let world = with_topics(10_000).await;
            let sinks = sinks(|sink| {
                (0..100)
                    .map(|nth| format!("*a*{sink:02}{nth:02}"))
                    .collect()
            });
            world.apply(connect(&json!({ "replicas": 10, "sinks": sinks })));
            settles_in_short_polls(&world, "10,000 patterns").await;
            let status = world.status(CONNECTS, "p");
            assert_eq!(status["running"], "100/100", "{}", status["message"]);
        }

        #[tokio::test(start_paused = true)]
        async fn the_most_connectors_on_the_most_workers_do_not_block_a_thread() {
            let world = with_topics(10_000).await;
            let sinks = sinks(|sink| vec![format!("{}-{sink:02}*", "*a".repeat(55)); 5]);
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
        async fn topic_matches_that_overflow_a_config_map_are_reported_and_stop_no_worker() {
            let world = with_topics(10_000).await;
            let sinks = sinks(|_| vec!["*a".repeat(55) + &"*".repeat(145)]);
            world.apply(connect(&json!({ "sinks": sinks[..1] })));
            settles_in_short_polls(&world, "one sink for all topics").await;
            let workers = world.list("deployments.apps");
            world.apply(connect(&json!({ "sinks": sinks })));
            settles_in_short_polls(&world, "a million matches").await;
            let message = world.status(CONNECTS, "p")["message"].to_string();
            assert!(message.contains("use narrower patterns"), "{message}");
            assert!(workers.len() == 1 && workers == world.list("deployments.apps"));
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
