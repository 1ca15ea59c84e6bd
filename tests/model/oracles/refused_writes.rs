//! Kubernetes refuses one of the operator's objects for ever, each in turn (oracle 25). A status says so, and no empty
//! broker serves after the loss of the volume.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rivven_sim::{Behaviour, Verb};
use serde_json::{Value, json};

use super::lost_volumes::Site;
use crate::level::few;
use crate::one_broker::lose_volume;
use crate::support::broker::Disk;
use crate::support::{World, backup, cluster, connect, restore, status, text, topic_of_x};

const REFUSAL: &str = "a policy of the test refuses this object";
const CONFIG_MAP: (&str, &str) = ("ConfigMap", "rivven-x-config");

fn manifests() -> [Value; 6] {
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    [
        cluster(&json!({
            "replicas": 1,
            "tls": { "enabled": true },
            "auth": { "enabled": true, "mechanism": "scram" },
            "externalAccess": { "type": "LoadBalancer" },
        })),
        topic_of_x("events", &json!({})),
        json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenUser", "metadata": { "name": "app" },
            "spec": { "clusterRef": { "name": "x" } },
        }),
        connect(&json!({ "sources": [source] })),
        backup(&json!({ "schedule": "0 3 * * *", "continuous": {} })),
        restore(&json!({})),
    ]
}

/// Returns a site whose objects are being created.
fn install(prepare: impl FnOnce(&World)) -> Site {
    let site = Site::without_cluster();
    let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
    site.world.behave(move |pod| {
        let is_job = pod["metadata"]["ownerReferences"][0]["kind"] == "Job";
        is_job.then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    prepare(&site.world);
    for manifest in manifests() {
        site.world.apply(manifest);
    }
    site
}

/// The kind and the name of each object that the operator creates, apart from Events.
async fn created_objects() -> BTreeSet<(String, String)> {
    let mut site = install(|_| {});
    site.pass(60).await;
    let log = site.world.log().only(|it| it.verb == Verb::Create);
    let created: BTreeSet<_> = log.effective().0.into_iter().map(|it| it.key).collect();
    let history = site.world.sim.history().into_iter();
    history
        .filter(|it| created.contains(&it.key) && it.key.plural != "events")
        .filter_map(|it| Some((text(&it.after?["kind"]), it.key.name)))
        .collect()
}

#[derive(Clone, Debug)]
struct Case {
    kind: String,
    name: String,
    /// Otherwise only the writes after the creation are refused.
    refuses_creation: bool,
    /// Otherwise the disk is blank.
    loses_claim: bool,
}

async fn play(case: Case) {
    println!("{case:?}");
    let (refusals, exists) = (Arc::new(AtomicUsize::new(0)), AtomicBool::new(false));
    let (count, refused) = (Arc::clone(&refusals), case.clone());
    let mut site = install(move |world| {
        world.sim.refuse(move |it| {
            let is_refused = it["kind"] == *refused.kind
                && it["metadata"]["name"] == *refused.name
                && (exists.swap(true, Ordering::Relaxed) || refused.refuses_creation);
            count.fetch_add(is_refused.into(), Ordering::Relaxed);
            is_refused.then(|| REFUSAL.to_owned())
        });
    });
    site.pass(90).await;
    let all = manifests().map(|it| {
        let resource = format!("{}s.rivven.io", text(&it["kind"]).to_lowercase());
        site.world.status(&resource, &text(&it["metadata"]["name"]))
    });
    let is_reported = json!(all).to_string().contains(REFUSAL);
    let was_refused = refusals.load(Ordering::Relaxed) > 0;
    assert!(was_refused || !case.refuses_creation);
    assert_eq!(is_reported, was_refused, "{:#}", json!(all));
    if !site.has_served() {
        return;
    }

    if case.loses_claim {
        lose_volume(&site.world, 0);
    } else {
        site.reboot_with(Disk::default());
    }
    // The ConfigMap tells the pod to refuse a blank disk.
    let reason = if (&*case.kind, &*case.name) == CONFIG_MAP && !case.loses_claim {
        site.world.pass(60).await;
        "RecordsGone"
    } else {
        site.pass(60).await;
        "VolumeLost"
    };
    let status = status(&site.world);
    assert_eq!(status["confirmations"][0]["reason"], reason, "{status:#}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_object_is_reported_and_leaves_the_volume_guarded() {
    let objects = created_objects().await;
    assert!(objects.len() > 15, "{objects:?}");
    let mut cases = Vec::new();
    for (kind, name) in objects {
        for [refuses_creation, loses_claim] in [[true; 2], [true, false], [false, true], [false; 2]]
        {
            cases.push(Case {
                kind: kind.clone(),
                name: name.clone(),
                refuses_creation,
                loses_claim,
            });
        }
    }
    let is_quota = |it: &&Case| it.name == "rivven-x-0-ext" && it.refuses_creation;
    let always: Vec<_> = cases.iter().filter(is_quota).cloned().collect();
    for case in always.into_iter().chain(few(2, cases)) {
        play(case).await;
    }
}
