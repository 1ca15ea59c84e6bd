//! Random commits to a cluster, its connect and its user. Each is planned, applied, and reverted at a
//! random moment.

use std::time::Duration;

use rivven_sim::Behaviour;
use rivven_test_support::certificates::Ca;
use rivven_test_support::commits::{
    FATAL_VARIABLE, Files, Openings, draw, is_reverted, leads_to, network, openings, seeds,
};
use serde_json::{Value, json};

use crate::support::connects::CONNECTS;
use crate::support::{CLUSTERS, World, cluster, connect, items, status, text};
use crate::terminal::Terminal;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns the objects as merge patches, which remove only what they set to null.
fn patches(world: &World, files: &Files, is_window_open: bool) -> [Value; 3] {
    let [file, p, user] = files.objects("default", is_window_open);
    let mut x = cluster(&file["spec"]);
    x["metadata"]["annotations"][LAST_APPLIED] = json!(file.to_string());
    [
        (CLUSTERS, x),
        (CONNECTS, connect(&p["spec"])),
        ("rivvenusers.rivven.io", user),
    ]
    .map(|(resource, mut object)| {
        if let Some(live) = world.find(resource, &text(&object["metadata"]["name"])) {
            remove_others(&mut object["spec"], &live["spec"]);
        }
        object
    })
}

fn remove_others(new: &mut Value, old: &Value) {
    if let Some((new, old)) = new.as_object_mut().zip(old.as_object()) {
        for (key, old) in old {
            remove_others(new.entry(key).or_insert(Value::Null), old);
        }
    }
}

/// Reads who can connect now from the policy, the pod and the proxy.
fn observed_openings(world: &World) -> Openings {
    let pod = world.find("pods", "rivven-x-0");
    let Some(pod) = pod.filter(|pod| !pod["status"]["podIP"].is_null()) else {
        return Openings::new();
    };
    let policy = world.get("networkpolicies.networking.k8s.io", "rivven-x");
    let external = world.find("services", "rivven-x-0-ext");
    let network = network(&policy, external.is_some_and(|it| leads_to(&it, &pod)));
    let policy = world
        .fleet
        .proxy()
        .policy(&world.sim)
        .filter(|(it, _)| json!(it.mode) == "Enforce");
    openings(network, policy.map_or(0, |(it, _)| 1 + u64::from(it.rules)))
}

/// Whether a ready broker and the workers disagree about TLS or logins.
fn is_pipeline_cut(world: &World) -> bool {
    let Some(broker) = world
        .find("pods", "rivven-x-0")
        .filter(|_| status(world)["ready"] == "1/1")
    else {
        return false;
    };
    let worker = world.get("deployments.apps", "rivven-connect-p");
    [
        ("rivven.io/tls-proxy", "tls"),
        ("rivven.io/logins", "login"),
    ]
    .iter()
    .any(|(annotation, volume)| {
        let is_used =
            items(&worker["spec"]["template"]["spec"]["volumes"]).any(|it| it["name"] == *volume);
        broker["metadata"]["annotations"][annotation].is_string() != is_used
    })
}

async fn watch(world: &World, allowed: &Openings, seconds: u64) {
    let mut cut_for = 0;
    for _ in 0..seconds {
        world.pass(1).await;
        let seen = observed_openings(world);
        assert!(
            seen.is_subset(allowed),
            "open to {:?}: {}",
            &seen - allowed,
            status(world)["message"]
        );
        cut_for = if is_pipeline_cut(world) {
            cut_for + 1
        } else {
            0
        };
        assert!(
            cut_for < 15,
            "the pipeline has stopped: {}; {}",
            status(world)["message"],
            world.status(CONNECTS, "p")["message"]
        );
    }
}

/// Returns the uid of the broker's pod while it serves.
fn serving(world: &World) -> Option<String> {
    let pod = world.find("pods", "rivven-x-0")?;
    let is_ready = pod["status"]["containerStatuses"][0]["ready"] == true;
    (is_ready && pod["metadata"]["deletionTimestamp"].is_null())
        .then(|| text(&pod["metadata"]["uid"]))
}

/// Applies the patches, lets `meanwhile` pass, and compares what has happened with the plan.
async fn commit(
    world: &World,
    terminal: &Terminal,
    patches: [Value; 3],
    granted: &Openings,
    meanwhile: impl Future,
) {
    terminal.file(
        "x.yaml",
        &text(&patches[0]["metadata"]["annotations"][LAST_APPLIED]),
    );
    let (plan, pod) = (terminal.run("plan -f x.yaml"), serving(world));
    // A revert cannot shrink a volume again, and the rest of it applies.
    let refusals = plan.out.matches("Refused").count();
    let of_size = plan
        .out
        .matches("Refused   storage.size was reduced")
        .count();
    assert!(plan.code < 2 && refusals == of_size, "{plan:?}");
    let (open, then) = (
        granted | &observed_openings(world),
        status(world)["message"].take(),
    );
    for patch in patches {
        world.apply(patch);
    }
    meanwhile.await;
    let has_widened = !observed_openings(world).is_subset(&open);
    for (word, has_happened) in [("Downtime", serving(world) != pod), ("Opens", has_widened)] {
        let is_missing = pod.is_some() && has_happened && !plan.out.contains(word);
        assert!(
            !is_missing,
            "the plan lacks {word}, at {then}:\n{}",
            plan.out
        );
    }
}

async fn run(seed: u64) {
    println!("seed {seed}");
    let [before, after] = Files::pair(seed);
    let world: World = World::with_resync(Duration::from_mins(5));
    let ca = Ca::new("ca");
    let names = [
        "*.rivven-x-headless.default.svc.cluster.local",
        "rivven-x.default.svc.cluster.local",
    ];
    world.secret("tls", &ca.issue(&names).trusting(&ca.pem()).data());
    world.behave(|pod| {
        let is_broken = pod["spec"]["containers"][0]["env"]
            .to_string()
            .contains(FATAL_VARIABLE);
        (is_broken && pod["metadata"]["name"] == "rivven-x-0").then_some(Behaviour::Creating)
    });
    for object in patches(&world, &before, true) {
        world.apply(object);
    }
    world.settle().await.unwrap();
    assert_eq!(observed_openings(&world), before.openings());
    let pod = || world.get("pods", "rivven-x-0")["spec"]["containers"].take();
    let (first_pod, allowed) = (pod(), &before.openings() | &after.openings());
    let terminal = Terminal::at(&world.sim);

    let change = patches(&world, &after, draw(seed, "commit", 3) > 0);
    let until_revert = async {
        watch(&world, &allowed, 1 + draw(seed, "moment", 25)).await;
        if draw(seed, "deadline", 2) == 0 {
            world.sim.advance(Duration::from_mins(5));
            watch(&world, &allowed, 25).await;
        }
    };
    commit(&world, &terminal, change, &before.openings(), until_revert).await;
    let revert = patches(&world, &before, draw(seed, "revert", 3) > 0);
    commit(
        &world,
        &terminal,
        revert,
        &after.openings(),
        watch(&world, &allowed, 25),
    )
    .await;
    let open_window = patches(&world, &before, true);
    commit(
        &world,
        &terminal,
        open_window,
        &allowed,
        watch(&world, &allowed, 25),
    )
    .await;

    let end = status(&world);
    assert!(
        is_reverted(&end, &before),
        "{}: {}",
        end["reason"],
        end["message"]
    );
    assert_eq!(
        (observed_openings(&world), pod()),
        (before.openings(), first_pod)
    );
    assert_eq!(
        world.status(CONNECTS, "p")["reason"],
        "AsWanted",
        "{}",
        world.status(CONNECTS, "p")["message"]
    );
}

/// Each core runs its share of the seeds, with a clock of its own.
#[test]
fn no_commit_or_revert_opens_the_broker_or_stops_the_pipeline() {
    let (seeds, cores) = (
        seeds(40),
        std::thread::available_parallelism().unwrap().get(),
    );
    std::thread::scope(|scope| {
        for core in 0..cores {
            let share = seeds.clone().skip(core).step_by(cores);
            scope.spawn(|| {
                let mut runtime = tokio::runtime::Builder::new_current_thread();
                let runtime = runtime.enable_all().start_paused(true).build().unwrap();
                share.for_each(|seed| runtime.block_on(Box::pin(run(seed))));
            });
        }
    });
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_revert_says_that_the_broker_is_already_stopping() {
    Box::pin(run(187)).await;
}

#[tokio::test(start_paused = true)]
async fn workers_use_tls_that_was_reverted_while_the_broker_restarted_for_it() {
    Box::pin(run(1065)).await;
}

#[tokio::test(start_paused = true)]
async fn external_access_without_logins_is_blocked_again_after_a_revert() {
    Box::pin(run(1_791_689_937)).await;
}
