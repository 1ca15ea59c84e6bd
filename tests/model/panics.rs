//! A panic in a reconcile affects only the object that was being reconciled.

use serde_json::json;

use crate::support::{EACH, assert_phase, condition, one_of_each, pods};

const PANIC: &str = "rivven.io/test-panic";

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_panic_is_reported_on_its_object_and_retried_with_back_off() {
        for (resource, name) in EACH {
            let world = one_of_each().await;
            let before = pods(&world);
            world.annotate(resource, name, PANIC, Some("reconcile"));
            world.pass(120).await;
            let status = world.status(resource, name);
            assert_phase(&status, "Degraded", "ReconcilePanicked");
            assert_eq!(condition(&status, "Ready")["status"], "False");
            assert_eq!(world.warnings("ReconcilePanicked"), 1);
            let metrics = world.scrape();
            let counted = metrics
                .lines()
                .find(|line| line.contains(r#"category="panic""#) && !line.ends_with(" 0"));
            let panics: u32 = counted
                .unwrap()
                .rsplit(' ')
                .next()
                .unwrap()
                .parse()
                .unwrap();
            assert!(
                (5..=10).contains(&panics),
                "{resource}: {panics} panics in two minutes"
            );

            // The same controller keeps reconciling other objects.
            let object = world.get(resource, name);
            world.apply(json!({
            "apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": { "name": "other" }, "spec": object["spec"],
        }));
            world.settle().await.unwrap();
            assert_eq!(world.phase(resource, "other"), "Ready", "{resource}");

            world.annotate(resource, name, PANIC, None);
            world.pass(70).await;
            assert_eq!(world.phase(resource, name), "Ready", "{resource}");
            assert!(before.iter().all(|pod| pods(&world).contains(pod)));
        }
    }
}
