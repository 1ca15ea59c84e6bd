//! Today's sink continues the indices that an earlier sink has filled.
//!
//! The worker of release 0.2.0 wrote the documents in `tests/data/0.2.0-search.json` to the stand-in, which keeps
//! no mappings. Never write them again. Each table has an index, and notes in its index of deleted rows:
//!
//! - `shop.copied` had the rows 1 and 2 before a snapshot began with change 10. The sink has stored the rows 3 and 4 of
//!   that snapshot and its end, but not its row 1, which is in another partition.
//! - `shop.emptied` was truncated by change 5.
//! - `shop.keyless` has one change without a key.
//!
//! The worker of 0.3.0 wrote `0.3.0-search.json`. Its table `shop.t` has the rows 1 and 3 of the database `own`, and the
//! row 2 of another.

use std::collections::BTreeMap;

use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use super::Servers;
use super::snapshots::{insert, marked, truncate};
use super::whole_tables::replacing;

async fn upload(servers: &Servers, release: &str) {
    let folder = env!("CARGO_MANIFEST_DIR");
    let fixture = std::fs::read(format!("{folder}/tests/data/{release}-search.json")).unwrap();
    let indices: BTreeMap<String, BTreeMap<String, Value>> =
        serde_json::from_slice(&fixture).unwrap();
    for (index, documents) in indices {
        let mappings = json!({ "mappings": { "properties": { "_rivven": {} } } });
        servers.put(&index, mappings).await;
        for (id, document) in documents {
            servers.store(&index, &id, &document).await;
        }
    }
}

#[tokio::test]
async fn stored_notes_finish_a_snapshot_and_decide_what_later_changes_do() {
    let servers = Servers::with_stand_in().await;
    upload(&servers, "0.2.0").await;
    assert_eq!(servers.ids("stored-copied").await, "1234");

    servers.broker.create("stored", 2).await;
    let records = vec![
        marked(insert("shop.copied", 1, 11), 10),
        insert("shop.emptied", 1, 4),
        insert("shop.emptied", 2, 6),
        truncate("shop.keyless", 20),
    ];
    servers.publish("stored", 1, records).await;
    let sink = servers.sink("stored", "stored-{table}");
    let _worker = servers.deliver(&sink).await;
    eventually("the deferred truncate", async || {
        servers.ids("stored-copied").await == "134"
    })
    .await;
    assert_eq!(servers.ids("stored-emptied").await, "2");
    // The truncate of a table without a key is a document of its own.
    assert_eq!(servers.documents("stored-keyless").await.len(), 2);
}

#[tokio::test]
async fn a_snapshot_replaces_only_the_stored_documents_of_its_own_database() {
    let servers = Servers::with_stand_in().await;
    upload(&servers, "0.3.0").await;
    assert_eq!(servers.ids("stamped").await, "123");
    let snapshot = vec![replacing(insert("shop.t", 3, 10), 10)];
    servers.publish("stamped", 0, snapshot).await;
    let _worker = servers.deliver(&servers.sink("stamped", "stamped")).await;
    eventually("the replacement", async || {
        servers.ids("stamped").await == "23"
    })
    .await;
}
