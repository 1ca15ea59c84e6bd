//! What the logins of a guest namespace can take of a shared broker.

use std::cell::Cell;

use rivven_protocol::{Request, Response};
use rivven_test_support::process::Process;
use rivven_test_support::servers::Released;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{consume, create_topic, publish};
use rustix::process::{Resource, Rlimit, prlimit};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::access::{PASSWORD, assert_contains, idempotent, log_in, policy, user};
use crate::support::client::{Client, tcp};
use crate::support::pod::Pod;
use crate::transactions::request;

const MIB: u64 = 1 << 20;
const RECORD: usize = 128 << 10;
const LOGINS: [&str; 4] = ["greedy.a", "greedy.b", "greedy.c", "greedy.d"];

/// `greedy` has these limits. `quiet` has `orders`, and some names that the pattern of `greedy` matches too.
async fn start(mut limits: Value) -> (Pod, Process, Released) {
    let everything = json!({ "*": ["Read", "Write", "Create", "Alter", "Delete"] });
    let mut policy = policy();
    for login in LOGINS.into_iter().chain(["quiet.app"]) {
        let namespace = login.split('.').next();
        policy["users"][login] =
            user(json!({ "topics": everything, "groups": everything, "namespace": namespace }));
    }
    policy["users"]["restore:r"] = user(json!({ "topics": everything }));
    limits["names"] = json!(["greedy.*"]);
    policy["guests"] =
        json!({ "greedy": limits, "quiet": { "names": ["orders", "greedy.lent.*"] } });
    let mut pod = Pod::guarded(&policy);
    pod.broker_settings = vec![("RIVVEN_MAX_SEGMENT_SIZE", "2097152")];
    let (proxy, broker) = pod.start_on_volume().await;
    pod.direct().await.ok(&create_topic("orders", 1)).await;
    (pod, proxy, broker)
}

async fn is_refused(stream: &mut TcpStream, request: &Request, reason: &str) -> bool {
    let answer = stream.request(request).await.unwrap();
    let is_refused = matches!(answer, Response::Error { .. });
    if is_refused {
        assert_contains(answer, reason);
    }
    is_refused
}

/// Returns the number of records that were acknowledged before the first refusal.
async fn fill(stream: &mut TcpStream, topic: &str) -> usize {
    let (record, mut acknowledged) = (publish(topic, 0, vec![b'x'; RECORD]), 0);
    while !is_refused(stream, &record, "storageBytes").await {
        acknowledged += 1;
        assert!(acknowledged < 200, "nothing is refused");
    }
    acknowledged
}

async fn read_back(stream: &mut TcpStream, topic: &str) -> usize {
    let (mut next, mut records) = (0, 0);
    while let Response::Messages { messages } = stream.ok(&consume(topic, 0, next)).await
        && let Some(last) = messages.last()
    {
        (next, records) = (last.offset + 1, records + messages.len());
    }
    records
}

fn delete(topic: &str) -> Request {
    Request::DeleteTopic { name: topic.into() }
}

#[tokio::test]
async fn a_guest_that_takes_all_it_can_stops_no_other() {
    let (pod, proxy, _broker) = start(json!({ "storageBytes": 4 * MIB })).await;
    // The defaults are shares of this limit: 32 partitions and 64 connections.
    let files = Rlimit {
        current: Some(512),
        maximum: Some(512),
    };
    prlimit(Some(proxy.pid()), Resource::Nofile, files).unwrap();
    let has_all = Cell::new(false);
    let greedy = async {
        let mut stream = pod.as_user(LOGINS[0]).await;
        let mut topics = 0;
        while !is_refused(
            &mut stream,
            &create_topic(&format!("greedy.{topics}"), 4),
            "quota of 32",
        )
        .await
        {
            topics += 1;
        }
        let acknowledged = fill(&mut stream, "greedy.0").await;
        let (mut connections, mut transactions) = (Vec::new(), 0);
        for (address, login) in (2..=u8::MAX).zip(LOGINS.iter().cycle()) {
            let mut stream = tcp(address, pod.listen).await;
            log_in(&mut stream, login, PASSWORD).await.unwrap();
            if is_refused(&mut stream, &Request::Ping, "already has 64 connections").await {
                break;
            }
            for _ in 0..5 {
                let begin = request("Begin", stream.init(None).await.0, None);
                transactions +=
                    usize::from(!is_refused(&mut stream, &begin, "namespace greedy has 64").await);
            }
            connections.push(stream);
        }
        has_all.set(true);
        assert_eq!((topics, connections.len(), transactions), (8, 63, 64));
        assert_eq!(read_back(&mut stream, "greedy.0").await, acknowledged);
        (stream, connections, acknowledged)
    };
    let quiet = async {
        let (mut committed, mut is_last) = (0, false);
        while !is_last {
            is_last = has_all.get();
            let mut stream = pod.as_user("quiet.app").await;
            let producer = stream.init(None).await;
            stream.ok(&request("Begin", producer.0, None)).await;
            stream.ok(&idempotent(producer, 0, 10)).await;
            stream.ok(&request("Commit", producer.0, None)).await;
            committed += 1;
            assert_eq!(read_back(&mut stream, "orders").await, committed);
        }
    };
    let ((_stream, _connections, acknowledged), ()) = tokio::join!(greedy, quiet);
    pod.as_user("quiet.app")
        .await
        .ok(&create_topic("greedy.lent.t", 4))
        .await;
    // The margin is the last segment, and what is written between two measurements.
    let stored = (acknowledged * RECORD) as u64;
    assert!((4 * MIB..=9 * MIB).contains(&stored), "{stored}");
}

#[tokio::test]
async fn at_the_limit_only_a_restore_writes_and_a_deletion_makes_room() {
    let (pod, _proxy, _broker) = start(json!({ "storageBytes": MIB, "partitions": 3 })).await;
    let (mut guest, mut owner) = (
        pod.as_user(LOGINS[0]).await,
        pod.as_user("rivven:operator").await,
    );
    let mut restore = pod.as_user("restore:r").await;
    guest.ok(&create_topic("greedy.a", 1)).await;
    guest.ok(&create_topic("greedy.b", 2)).await;
    let grow = Request::CreatePartitions {
        topic: "greedy.a".into(),
        new_partition_count: 2,
        assignments: Vec::new(),
    };
    for request in [
        grow,
        create_topic("greedy.c", 1),
        publish("greedy.c", 0, "x"),
    ] {
        owner
            .fails(&request, "has 3 partitions, and 1 more would exceed")
            .await;
    }
    guest
        .fails(&create_topic("greedy.a", 9), "already exists")
        .await;

    let acknowledged = fill(&mut guest, "greedy.a").await;
    let record = publish("greedy.b", 0, "x");
    owner.fails(&record, "QUOTA_EXCEEDED").await;
    restore.ok(&record).await;
    assert_eq!(read_back(&mut guest, "greedy.a").await, acknowledged);
    let commit = Request::CommitOffset {
        consumer_group: "greedy.g".into(),
        topic: "greedy.a".into(),
        partition: 0,
        offset: 1,
    };
    guest.ok(&commit).await;
    eventually("the report", async || {
        let usage = pod.status().await["access"]["guests"]["greedy"].take();
        usage["storedBytes"].as_u64() > Some(MIB) && usage["partitions"] == 3
    })
    .await;
    assert_contains(
        pod.get("/metrics").await.1.replace('"', ""),
        "rivven_proxy_guest_partition_limit{guest=greedy} 3",
    );

    // The last segment stays when its topic is deleted, so it keeps the place of its partition.
    restore
        .ok(&publish("greedy.a", 0, vec![b'x'; 1_100_000]))
        .await;
    guest.ok(&delete("greedy.a")).await;
    eventually("room", async || {
        !is_refused(&mut guest, &record, "storageBytes").await
    })
    .await;
    guest
        .fails(&create_topic("greedy.c", 1), "QUOTA_EXCEEDED")
        .await;
    guest.ok(&delete("greedy.b")).await;
    guest.ok(&create_topic("greedy.c", 2)).await;
}
