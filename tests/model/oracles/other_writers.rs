//! Other tools write the custom resources of an installation (oracle 24). No record is deleted, no rule ends, no pod
//! restarts, and no open loss disappears.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rivven_broker_client::access::Right;
use rivven_sim::Verb;
use rivven_test_support::depth;
use rivven_test_support::seed::seed;
use serde_json::{Map, Value, json};

use super::lost_volumes::Site;
use crate::level::few;
use crate::one_broker::{lose_volume, running, start_on_blank_disk};
use crate::rebuild::histories;
use crate::stored::fixture::Fixture;
use crate::stored::upgrade::Upgrade;
use crate::support::broker::Disk;
use crate::support::{CLUSTERS, INDEX, World, assert_phase, condition, pods, status, text};

const KINDS: [&str; 6] = ["cluster", "topic", "connect", "backup", "restore", "user"];
const EVERY_KIND: &str = "f5a8e16f-every-kind";
const NEW_CLUSTER: &str = "0.2.0-new-cluster";
const OLDER_CLUSTER: &str = "f5a8e16f-default-cluster";
/// The records that the manual lets a person add, and that an export may therefore bring. None lowers protection.
const INPUTS: [&str; 3] = ["restored", "packed-topics", "last-rehearsal"];

#[derive(Clone, Copy, Debug)]
enum Writer {
    /// As kapp does, and server-side apply after an export: the annotations become those of a plain manifest.
    Removal,
    /// `kubectl replace` removes the finalizer too.
    Replace,
    /// `kubectl apply` or server-side apply of another object's export.
    AppliedExport,
    ReplacedByExport,
    EmptyValues,
    ClearedStatus,
}

/// The status is cleared before the exports, because an export that returns stays in the annotations.
const WRITERS: [Writer; 6] = [
    Writer::Removal,
    Writer::Replace,
    Writer::ClearedStatus,
    Writer::AppliedExport,
    Writer::ReplacedByExport,
    Writer::EmptyValues,
];

fn is_request(key: &str) -> bool {
    key.starts_with("rivven.io/confirm-") || key.starts_with("rivven.io/restart")
}

/// The operator's records on an object, without their index.
fn records(object: &Value) -> Map<String, Value> {
    let mut all = object["status"]["remembered"].as_object().cloned();
    let all = all.get_or_insert_default();
    all.retain(|key, _| !is_request(key) && key != INDEX);
    all.clone()
}

/// By kind, the records of other installations. They have other uids, and their topics are younger than any record.
fn exports() -> BTreeMap<String, Map<String, Value>> {
    let mut exports: BTreeMap<_, Map<_, _>> = BTreeMap::new();
    for name in [EVERY_KIND, NEW_CLUSTER, "0.2.0-rebuilding"] {
        let fixture = Fixture::read(name);
        let uid = text(&fixture.of_kind("RivvenCluster").next().unwrap()["metadata"]["uid"]);
        for object in &fixture.objects {
            let exported = records(object).into_iter().map(|(key, value)| {
                let value = text(&value).replace(&uid, "uid-of-staging");
                (key, json!(value))
            });
            let of_kind = exports.entry(text(&object["kind"])).or_default();
            of_kind.extend(exported);
        }
    }
    let of_cluster = exports.get_mut("RivvenCluster").unwrap();
    of_cluster.remove("rivven.io/earlier-records");
    let of_topic = exports.get_mut("RivvenTopic").unwrap();
    of_topic.insert("rivven.io/topic-made-at".into(), json!("9999999999999"));
    let index = json!({ "uid": "uid-of-staging", "at": i64::MAX }).to_string();
    for export in exports.values_mut() {
        export.insert(INDEX.into(), json!(index));
    }
    exports
}

fn objects(world: &World) -> Vec<(String, Value)> {
    let resources = KINDS.map(|kind| format!("rivven{kind}s.rivven.io"));
    let of = |it: &String| {
        let it = it.clone();
        world
            .list(&it)
            .into_iter()
            .map(move |one| (it.clone(), one))
    };
    resources.iter().flat_map(of).collect()
}

fn write_all(world: &World, writer: Writer, exports: &BTreeMap<String, Map<String, Value>>) {
    for (resource, object) in objects(world) {
        let own = records(&object);
        let export = exports.get(&text(&object["kind"]));
        let mut annotations = object["metadata"]["annotations"].as_object().cloned();
        let annotations = annotations.get_or_insert_default();
        if matches!(
            writer,
            Writer::Removal | Writer::Replace | Writer::ReplacedByExport
        ) {
            annotations.retain(|key, _| !own.contains_key(key) && key != INDEX);
        }
        match writer {
            Writer::AppliedExport | Writer::ReplacedByExport => {
                annotations.extend(export.cloned().unwrap_or_default());
            }
            // The plugin erases this record in that way.
            Writer::EmptyValues => {
                let keys = own.keys().filter(|it| *it != "rivven.io/losses-seen");
                annotations.extend(keys.map(|it| (it.clone(), json!(""))));
            }
            Writer::Removal | Writer::Replace | Writer::ClearedStatus => {}
        }
        let [namespace, name] = ["namespace", "name"].map(|it| text(&object["metadata"][it]));
        world.sim.edit(&resource, &namespace, &name, |it| {
            it["metadata"]["annotations"] = json!(annotations);
            match writer {
                Writer::Replace => it["metadata"]["finalizers"] = json!([]),
                Writer::ClearedStatus => it["status"] = Value::Null,
                _ => {}
            }
        });
    }
}

/// What no writer may take away.
#[derive(Debug)]
struct Protected {
    /// The operator's records and the open losses, each as one line.
    remembered: BTreeSet<String>,
    lasting: Value,
}

impl Protected {
    fn of(world: &World) -> Self {
        let mut remembered = BTreeSet::new();
        for (resource, object) in objects(world) {
            let name = format!("{resource} {}", object["metadata"]["name"]);
            // A continuous backup updates its record by itself.
            let mut own = records(&object);
            own.entry("rivven.io/last-backup")
                .and_modify(|it| *it = json!("any"));
            remembered.extend(own.iter().map(|(key, it)| format!("{name} {key}={it}")));
            let losses = object["status"]["confirmations"].as_array();
            let losses = losses.into_iter().flatten();
            remembered.extend(losses.map(|it| format!("{name} reports {}", it["reason"])));
        }
        let topics = world.fleet.topics().into_iter();
        let stored: BTreeMap<_, _> = topics
            .map(|(name, _)| (name.clone(), world.fleet.stored(&name, 0)))
            .collect();
        let policy = world.fleet.proxy().policy(&world.sim);
        let is_lasting = |pod: &Value| pod["metadata"]["ownerReferences"][0]["kind"] != "Job";
        let pods = world.sim.select("pods", is_lasting).into_iter();
        let lasting = json!({
            "records": stored,
            "rules": policy.map(|(it, _)| [it.rules, it.allows_topic("app", Right::Write, "adopted")]),
            "pods": pods.map(|it| it["metadata"]["uid"].clone()).collect::<Vec<_>>(),
            "expires": condition(&status(world), "RetentionEnforced")["reason"] != "NothingExpires",
        });
        Self {
            remembered,
            lasting,
        }
    }

    #[track_caller]
    fn assert_kept_by(&self, world: &World, what: &str) {
        let now = Self::of(world);
        assert_eq!(now.lasting, self.lasting, "{what}: {:#}", status(world));
        let missing: Vec<_> = self.remembered.difference(&now.remembered).collect();
        assert!(missing.is_empty(), "{what} has removed {missing:#?}");
        let is_input = |line: &&String| {
            line.contains("reports \"Restore")
                || INPUTS.iter().any(|it| line.contains(&format!("/{it}=")))
        };
        let added = now.remembered.difference(&self.remembered);
        let added: Vec<_> = added.filter(|it| !is_input(it)).collect();
        assert!(added.is_empty(), "{what} has added {added:#?}");
    }
}

/// The annotations have the records again, unless an export has returned after it was overwritten.
fn assert_written_back(world: &World, what: &str) {
    for (_, object) in objects(world) {
        for (key, value) in records(&object) {
            let found = &object["metadata"]["annotations"][&key];
            assert_eq!(*found, value, "{what}: {key}");
        }
    }
}

async fn meets_all_writers(mut world: World) {
    let (exports, protected) = (exports(), Protected::of(&world));
    let mut random = fastrand::Rng::with_seed(seed(1));
    for writer in WRITERS {
        let is_down = random.bool();
        let what = format!("{writer:?}, operator down: {is_down}");
        if is_down {
            world.stop();
        }
        write_all(&world, writer, &exports);
        if is_down {
            world.start(|_| {});
        }
        world.pass(20).await;
        protected.assert_kept_by(&world, &what);
        if !matches!(writer, Writer::ReplacedByExport) {
            assert_written_back(&world, &what);
        }
    }
    // A shorter retention would apply only after ten minutes.
    world.sim.advance(Duration::from_mins(15));
    world.pass(30).await;
    protected.assert_kept_by(&world, "the time");

    // Without both copies of its records, an object looks like a restored one, so it reports the export's losses.
    write_all(&world, Writer::ReplacedByExport, &exports);
    write_all(&world, Writer::ClearedStatus, &exports);
    world.pass(20).await;
    world.sim.advance(Duration::from_mins(15));
    world.pass(30).await;
    let lasting = Protected::of(&world).lasting;
    assert_eq!(lasting, protected.lasting, "{:#}", status(&world));
}

#[tokio::test(start_paused = true)]
async fn no_writer_changes_an_installation_of_every_kind() {
    meets_all_writers(Upgrade::of(EVERY_KIND).await.world).await;
}

#[derive(Clone, Copy, Debug)]
enum State {
    Stored(&'static str),
    LostClaim,
    BlankDisk,
    RecordsGone,
    StartedEmpty,
    /// The seed of a history of oracle 22.
    History(u64),
}

async fn reach(state: State) -> World {
    match state {
        State::Stored(name) => Upgrade::of(name).await.world,
        State::LostClaim | State::BlankDisk | State::StartedEmpty => {
            let mut site = Site::new().await;
            match state {
                State::BlankDisk => drop(site.reboot_with(Disk::default())),
                _ => lose_volume(&site.world, 0),
            }
            site.until_held().await;
            if matches!(state, State::StartedEmpty) {
                site.start_empty().await;
            }
            site.world
        }
        State::RecordsGone => {
            let world = running().await;
            start_on_blank_disk(&world).await;
            world
        }
        State::History(seed) => histories::after_random_events(seed).await,
    }
}

#[tokio::test(start_paused = true)]
async fn no_writer_changes_a_cluster_in_any_state() {
    let mut states = vec![
        State::BlankDisk,
        State::RecordsGone,
        State::StartedEmpty,
        State::Stored(NEW_CLUSTER),
        State::Stored("f5a8e16f-restored-and-halted"),
    ];
    let histories = 0..depth::size(0_u64, 4, 16);
    states.extend(histories.map(|nth| State::History(seed(1).wrapping_add(nth))));
    let always = [State::LostClaim, State::Stored(OLDER_CLUSTER)];
    for state in always.into_iter().chain(few(1, states)) {
        println!("{state:?}");
        meets_all_writers(reach(state).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tool_that_keeps_applying_an_export_is_answered_once() {
    let mut site = Site::new().await;
    let (exports, since) = (exports(), site.world.log().0.len());
    for _ in 0..20 {
        write_all(&site.world, Writer::AppliedExport, &exports);
        site.world.pass(1).await;
    }
    let log = site.world.log();
    let patches = log.0[since..].iter().filter(|it| {
        it.verb == Verb::Patch && it.key.plural == "rivvenclusters" && it.subresource.is_empty()
    });
    assert_eq!(patches.count(), 1);

    lose_volume(&site.world, 0);
    site.until_held().await;
}

#[tokio::test(start_paused = true)]
async fn the_rules_and_the_guard_outlast_the_loss_of_both_annotations_and_status() {
    let forget = |world: &World| {
        world.edit(CLUSTERS, "x", |it| {
            (it["metadata"]["annotations"], it["status"]) = (json!({}), Value::Null);
        });
    };
    let world = Upgrade::of(NEW_CLUSTER).await.world;
    let before = pods(&world);
    forget(&world);
    world.pass(30).await;
    assert!(world.fleet.proxy().policy(&world.sim).unwrap().0.rules);
    assert_eq!(pods(&world), before);
    let retention = condition(&status(&world), "RetentionEnforced");
    assert_eq!(retention["reason"], "NothingExpires");

    let mut site = Site::new().await;
    lose_volume(&site.world, 0);
    site.until_held().await;
    site.start_empty().await;
    forget(&site.world);
    site.pass(20).await;
    assert_phase(&status(&site.world), "Ready", "AsWanted");
    site.world.stop();
    forget(&site.world);
    site.reboot_with(Disk::default());
    site.world.start(|_| {});
    site.until_held().await;
}
