//! Topics that are deleted, and created again.

use crate::broker::Released;
use crate::cli::{Site, lacks, publish, shop, until_now};

async fn save(site: &Site, broker: &Released, follows: bool) {
    if follows {
        site.follow(&broker.address, 1).await.has_saved().await;
    } else {
        site.create(broker, "").await;
    }
}

#[tokio::test]
async fn a_restore_names_the_time_that_has_all_saved_records_and_these_are_not_missed() {
    for (follows, is_last_topic) in [(false, false), (true, false), (true, true)] {
        let (site, broker) = (Site::new(), shop().await);
        let mut client = broker.client().await;
        if is_last_topic {
            client.delete_topic("payments").await.unwrap();
        }
        site.create(&broker, "").await;
        publish(&broker, "orders", 2).await;
        save(&site, &broker, follows).await;
        // The operator first deletes the records, and a follower may notice that by itself.
        broker.expire("orders", 5).await;
        if follows && !is_last_topic {
            save(&site, &broker, true).await;
        }
        client.delete_topic("orders").await.unwrap();
        let restore = format!(
            "restore --dry-run --topics orders --target {}",
            broker.address
        );
        let assert_advice = async |text: &str| {
            save(&site, &broker, follows).await;
            // Deleting the last topic counts as a loss.
            let code = if is_last_topic { 4 } else { 1 };
            let message = site.read(&restore).await.fails(code, text);
            let (_, advice) = message.split_once(text).unwrap();
            let time = advice.split(' ').find(|word| word.ends_with('Z')).unwrap();
            let copy = format!("{restore} --rename orders=copy --until {time}");
            let result = site.read(&copy).await.ok();
            assert!(
                result["written"] == 5 && result["missed"].is_null(),
                "{result}"
            );
            let result = site.create(&broker, "").await;
            assert!(result["missed"].is_null(), "{result}");
        };
        assert_advice("orders was deleted:").await;
        broker.create_topic("orders", 1).await;
        broker.expire("orders", 5).await;
        assert_advice("deleted and created again").await;
        publish(&broker, "orders", 1).await;
        assert_advice("deleted and created again").await;
    }
}

#[tokio::test]
async fn the_unsaved_offsets_of_a_deleted_topic_are_missed() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    publish(&broker, "orders", 2).await;
    broker.client().await.delete_topic("orders").await.unwrap();
    site.create(&broker, "--keep-last 1").await;
    site.try_restore("--topics orders")
        .await
        .fails(1, "correct the name");
    broker.create_topic("orders", 1).await;
    broker.expire("orders", 5).await;
    let result = site.create(&broker, "").await;
    assert_eq!(result["missed"]["offsets"], "orders/0 from offset 3 to 4");
}

#[tokio::test]
async fn a_deleted_topic_hides_no_missed_records_of_a_successor_on_another_volume() {
    for follows in [false, true] {
        let (site, broker) = (Site::new(), shop().await);
        site.create(&broker, "").await;
        broker.client().await.delete_topic("orders").await.unwrap();
        site.create(&broker, "").await;
        let broker = site.restored("").await;
        broker.create_topic("orders", 1).await;
        publish(&broker, "orders", 4).await;
        let until = until_now().await;
        broker.expire("orders", 2).await;
        save(&site, &broker, follows).await;
        let missed = site.create(&broker, "").await["missed"].take();
        assert_eq!(missed["offsets"], "orders/0 from offset 0 to 1");
        if !follows {
            let confirm = format!("--confirm-loss {}", missed["id"].as_str().unwrap());
            site.create(&broker, &confirm).await;
        }
        assert_eq!(lacks(&site, &until).await, Some(2));
    }
}

#[tokio::test]
async fn a_restore_into_a_broker_counts_the_records_that_the_broker_had_deleted() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    publish(&broker, "orders", 2).await;
    save(&site, &broker, true).await;
    broker.expire("orders", 4).await;
    publish(&broker, "orders", 1).await;
    save(&site, &broker, true).await;
    let restore = format!(
        "restore --target {} --topics orders --rename orders=copy",
        broker.address
    );
    for options in ["--dry-run", ""] {
        let result = site
            .read(&format!("{restore} --format json {options}"))
            .await
            .json();
        let copy = &result["topics"]["copy"];
        assert!(copy["written"] == 6 && copy["deleted"] == 4, "{copy}");
    }
}
