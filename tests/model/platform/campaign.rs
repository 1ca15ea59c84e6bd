//! Draws a platform for an installation of all six kinds. Each object then does its work or names the
//! cause, nothing is written in a loop, and the broker does not restart.

use proptest::prelude::{Strategy, any};
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::support::connects::CONNECTS;
use crate::support::{
    BACKUPS, CLUSTERS, TOPICS, backup, change, connect, restore, text, topic_of_x,
};

const OBJECTS: [(&str, &str); 6] = [
    (CLUSTERS, "x"),
    (TOPICS, "orders"),
    (USERS, "u"),
    (CONNECTS, "p"),
    (BACKUPS, "b"),
    (RESTORES, "r"),
];
const OWNED: &[&str] = &[
    "ConfigMap",
    "CronJob",
    "Deployment",
    "Job",
    "NetworkPolicy",
    "Pod",
    "PodDisruptionBudget",
    "Secret",
    "Service",
    "StatefulSet",
];
const MESH: (&str, &str) = ("containers", Behaviour::ENDLESS_IMAGE);

#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is drawn by itself")]
struct Platform {
    /// The list of a pod that gets a container, and its image.
    injected: Option<(&'static str, &'static str)>,
    forbidden: Option<&'static str>,
    rewrites_images: bool,
    requires_label: bool,
    autoscales: bool,
    /// It is installed when the broker already runs.
    comes_later: bool,
}

impl Platform {
    fn drawn(seed: u64) -> Self {
        let missing =
            ["containers", "initContainers"].map(|it| Some((it, Behaviour::MISSING_IMAGE)));
        let injected = select([&[None, Some(MESH), Some(MESH)][..], &missing].concat());
        let all = (
            injected,
            proptest::option::of(select(OWNED)),
            any::<[bool; 4]>(),
        );
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        let mut runner = TestRunner::new_with_rng(proptest::test_runner::Config::default(), random);
        let (injected, forbidden, [rewrites_images, requires_label, autoscales, comes_later]) =
            all.new_tree(&mut runner).unwrap().current();
        Self {
            injected,
            forbidden,
            rewrites_images,
            requires_label,
            autoscales,
            comes_later,
        }
    }

    fn install(self, world: &World) {
        world.sim.mutate(move |it| {
            if let Some((list, image)) = self.injected {
                inject(it, list, image);
            }
            if self.rewrites_images {
                use_mirror(it);
            }
        });
        world.sim.refuse(move |it| {
            let kind = it["kind"].as_str()?;
            let needs_label =
                self.requires_label && (OWNED.contains(&kind) || kind == "PersistentVolumeClaim");
            if needs_label && it["metadata"]["labels"]["team"].is_null() {
                return Some("the label is missing".into());
            }
            (self.forbidden == Some(kind)).then(|| REFUSAL.into())
        });
    }

    /// Returns the words with which a message names what cannot work here.
    fn causes(self) -> Vec<&'static str> {
        let container = self
            .injected
            .filter(|it| *it != MESH)
            .map(|_| "container agent");
        let refusal = self
            .forbidden
            .filter(|it| *it != "PodDisruptionBudget")
            .map(|_| REFUSAL);
        container.into_iter().chain(refusal).collect()
    }
}

async fn install_all(world: &World, platform: Platform) {
    let labelled = |spec: Value| {
        over(
            spec,
            &json!({ "inheritedMetadata": { "labels": { "team": "shop" } } }),
        )
    };
    let auth = json!({ "enabled": true, "mechanism": "scram" });
    world.apply(one_broker(&labelled(
        json!({ "auth": auth, "resources": resources("256Mi") }),
    )));
    if platform.comes_later {
        world.settle().await.unwrap();
        change(world, &json!({ "resources": resources("320Mi") }));
        world.settle().await.unwrap();
    }
    platform.install(world);
    world.apply(topic_of_x("orders", &json!({})));
    world.change("RivvenUser", "u", &json!({ "clusterRef": { "name": "x" } }));
    world.apply(connect(&labelled(source())));
    world.apply(backup(&labelled(json!({ "schedule": "0 3 * * *" }))));
    world.apply(restore(&labelled(json!({}))));
    world.pass(40).await;
}

async fn run(seed: u64, platform: Platform) {
    println!("seed {seed}: {platform:?}");
    let mut world = started(seed);
    install_all(&world, platform).await;
    assert_names_are_reserved(&world);
    let is_resized = platform.autoscales && world.find("pods", BROKER).is_some();
    if is_resized {
        resize_broker(&world, "500Mi");
    }
    // This writes the StatefulSet, but does not change its pods.
    change(&world, &json!({ "minReadySeconds": 3 }));
    schedule_run(&world, "run-1");
    world.pass(20).await;
    world.restart();
    schedule_run(&world, "run-2");
    world.pass(70).await;

    let before = world.log().0.len();
    world.pass(70).await;
    let writes = rivven_sim::Log(world.log().0.split_off(before))
        .writes()
        .only(|it| it.key.plural != "events");
    // A refused write is retried with a back-off.
    assert_eq!(writes.only(|it| it.code < 400).lines(), [""; 0]);
    assert!(
        writes.counts().values().all(|it| *it <= 3),
        "{:#?}",
        writes.lines()
    );
    assert!(created(&world, BROKER) <= 1);
    assert!(!is_resized || memory_limit(&world) == "500Mi");
    for job in ["rivven-backup-b", "rivven-restore-r", "run-1", "run-2"] {
        assert!(created(&world, job) <= 1, "{job} was repeated");
    }

    let names_cause = |status: &Value| {
        platform
            .causes()
            .iter()
            .any(|it| text(&status["message"]).contains(it))
    };
    let cluster = world.status(CLUSTERS, "x");
    for (resource, name) in OBJECTS {
        let status = world.status(resource, name);
        let works = status["reason"] == "AsWanted"
            && (resource != BACKUPS || created(&world, "run-2") == 1);
        let waits = matches!(
            status["reason"].as_str(),
            Some("ClusterNotReady" | "WaitingForProxy")
        );
        assert!(
            works || names_cause(&status) || waits && names_cause(&cluster),
            "{resource}: {status:#}\n{}",
            cluster["message"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn everything_works_on_a_platform_that_does_all_that_is_harmless() {
    let platform = Platform {
        injected: Some(MESH),
        forbidden: Some("PodDisruptionBudget"),
        rewrites_images: true,
        requires_label: true,
        autoscales: true,
        comes_later: false,
    };
    run(0, platform).await;
}

#[tokio::test(start_paused = true)]
async fn every_kind_names_an_injected_container_that_never_starts() {
    let platform = Platform {
        injected: Some(("initContainers", Behaviour::MISSING_IMAGE)),
        forbidden: None,
        comes_later: true,
        ..Platform::drawn(0)
    };
    run(0, platform).await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_object_works_or_names_the_cause_on_drawn_platforms() {
        const PLATFORMS: u32 = 60;
        let first = rivven_test_support::seed::seed(PLATFORMS);
        for seed in first..first + u64::from(PLATFORMS) {
            run(seed, Platform::drawn(seed)).await;
        }
    }
}
