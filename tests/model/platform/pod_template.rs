//! `podTemplate` is limited by the installation, checked, and rolled back.

use super::*;
use crate::support::connects::CONNECTS;
use crate::support::{
    BACKUPS, CLUSTERS, assert_message, assert_phase, assert_reason, backup, change, connect, items,
    restore, status,
};

const KINDS: [(&str, &str); 4] = [
    (CLUSTERS, "x"),
    (CONNECTS, "p"),
    (BACKUPS, "b"),
    (RESTORES, "r"),
];

fn template(image: &str) -> Value {
    let mounts = json!([{ "name": "token", "mountPath": "/var/run/secrets/vault" }]);
    json!({ "podTemplate": { "spec": {
        "runtimeClassName": "sandbox",
        "containers": [
            { "name": "rivven", "volumeMounts": mounts },
            { "name": AGENT, "image": image, "command": ["/agent"], "volumeMounts": mounts },
        ],
        "volumes": [{ "name": "token", "projected": { "sources": [{ "serviceAccountToken": { "path": "t" } }] } }],
    } } })
}

fn allow(world: &mut World, account: &str) {
    world.pod_templates = Some(vec![account.into()]);
    world.restart();
}

/// Returns the specs of all pods that were ever created with the added container.
fn adapted(world: &World) -> Vec<Value> {
    let history = world.sim.history().into_iter();
    let pods = history.filter(|it| it.key.plural == "pods" && it.before.is_none());
    pods.filter_map(|it| Some(it.after?["spec"].clone()))
        .filter(|it| items(&it["containers"]).any(|it| it["name"] == AGENT))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn no_pod_of_any_kind_gets_a_template_until_the_installation_allows_all_of_it() {
    let mut world = with_broker(&json!({})).await;
    let added = template(Behaviour::ENDLESS_IMAGE);
    change(&world, &added);
    world.apply(connect(&over(source(), &added)));
    world.apply(backup(&added));
    world.apply(restore(&added));
    for (resource, name) in KINDS {
        says(&world, resource, name, "allowed.podTemplate").await;
    }
    world.allowed.images = vec!["ghcr.io/*".into()];
    allow(&mut world, "default/other");
    for (resource, name) in KINDS {
        let refused = says(&world, resource, name, "the token of default/default").await;
        assert_message(&refused, "allowed.images");
    }
    assert!(adapted(&world).is_empty());

    world.allowed.images = vec!["*".into()];
    allow(&mut world, "default/default");
    world.settle().await.unwrap();
    for (resource, name) in KINDS {
        assert_phase(&world.status(resource, name), "Ready", "AsWanted");
    }
    let mut pods = adapted(&world);
    for pod in &pods {
        assert_eq!(pod["runtimeClassName"], "sandbox");
        assert!(
            pod["containers"][0]
                .to_string()
                .contains("/var/run/secrets/vault")
        );
        let agent = items(&pod["containers"]).last().unwrap();
        assert_eq!(agent["securityContext"]["allowPrivilegeEscalation"], false);
    }
    // The pod of the broker's check does not run the added program.
    assert_eq!(pods.len(), 5);
    pods.retain(|it| it.to_string().contains("/agent"));
    assert_eq!(pods.len(), 4);
}

async fn changed_to(image: &str, sidecar: Behaviour) -> World {
    let mut world = started(1);
    allow(&mut world, "default/default");
    world.apply(one_broker(&json!({})));
    world.apply_and_settle(connect(&source())).await;
    world.behave(move |it| {
        items(&it["spec"]["containers"])
            .any(|it| it["command"][0] == "/agent")
            .then(|| sidecar.clone())
    });
    world.change("RivvenConnect", "p", &template(image));
    world
}

#[tokio::test(start_paused = true)]
async fn a_missing_image_of_a_sidecar_stops_neither_broker_nor_worker() {
    let world = changed_to(Behaviour::MISSING_IMAGE, Behaviour::Ok).await;
    change(&world, &template(Behaviour::MISSING_IMAGE));
    for (resource, name) in &KINDS[..2] {
        let refused = says(&world, resource, name, "container agent").await;
        assert_reason(&refused, "PodCheckFailed");
        assert_message(&refused, "podTemplate: ");
    }
    assert!(!json!(adapted(&world)).to_string().contains("/agent"));
    assert_eq!(created(&world, BROKER), 1);
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_fails_after_its_check_is_rolled_back() {
    let world = changed_to("localhost/agent:1", Behaviour::SidecarPullFails).await;
    for (resource, name) in [KINDS[1], KINDS[0]] {
        if resource == CLUSTERS {
            change(&world, &template("localhost/agent:1"));
        }
        says(
            &world,
            resource,
            name,
            "container agent is in ImagePullBackOff",
        )
        .await;
        world.sim.advance(Duration::from_mins(5));
        says(&world, resource, name, "halted").await;
        world.settle().await.unwrap();
        assert!(
            !json!(world.each("pods", "/spec"))
                .to_string()
                .contains(AGENT)
        );
    }
    assert_eq!(status(&world)["ready"], "1/1");
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_passes_its_check_on_cri_o_but_not_by_an_upgrade_alone() {
    let mut world = with_broker(&json!({})).await;
    allow(&mut world, "default/default");
    jobs_end(&world, Behaviour::SidecarPullFails);
    change(&world, &template("localhost/agent:1"));
    says(&world, CLUSTERS, "x", "container agent").await;
    jobs_end(&world, Behaviour::SidecarLacksProgram);
    crate::versions::upgrade_operator(&mut world).await;
    assert_message(&status(&world), "edit any field");
    assert_eq!(created(&world, BROKER), 1);

    change(&world, &json!({ "minReadySeconds": 1 }));
    world.pass(30).await;
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_eq!(created(&world, BROKER), 2);
}
