//! Every request, with no login, no right and each single right.

use std::collections::BTreeSet;

use rivven_protocol::{Request, Response};
use rivven_test_support::wait::in_time;
use rivven_test_support::wire::{bounds, create_topic, exchange, publish};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::access::{assert_contains, policy, user};
use crate::support::client::{Client, tcp};
use crate::support::pod::{Pod, TOKEN};

const RIGHTS: [&str; 6] = ["Read", "Write", "Create", "Delete", "Alter", "Describe"];

/// Each request, and the right that it needs on the topic and on the group.
const TABLE: [(&str, &str, &str); 40] = [
    ("Handshake", "anybody", ""),
    ("Ping", "anybody", ""),
    ("Authenticate", "anybody", ""),
    ("SaslAuthenticate", "anybody", ""),
    ("ScramClientFirst", "anybody", ""),
    ("ScramClientFinal", "anybody", ""),
    ("ListTopics", "", ""),
    ("ListGroups", "", ""),
    ("Publish", "Write", ""),
    ("PublishBatch", "Write", ""),
    ("IdempotentPublish", "Write", ""),
    ("IdempotentPublishBatch", "Write", ""),
    ("BeginTransaction", "", ""),
    ("AddPartitionsToTxn", "Write", ""),
    ("TransactionalPublish", "Write", ""),
    ("AddOffsetsToTxn", "Read", "Read"),
    ("CommitTransaction", "", ""),
    ("AbortTransaction", "", ""),
    ("InitProducerId", "Write", ""),
    ("Consume", "Read", ""),
    ("GetMetadata", "Describe", ""),
    ("GetOffsetBounds", "Describe", ""),
    ("GetOffsetForTimestamp", "Describe", ""),
    ("GetClusterMetadata", "Describe", ""),
    ("DescribeTopicConfigs", "Describe", ""),
    ("CommitOffset", "Read", "Read"),
    ("GetOffset", "Describe", "Describe"),
    ("JoinGroup", "Read", "Read"),
    ("SyncGroup", "", "Read"),
    ("Heartbeat", "", "Read"),
    ("LeaveGroup", "", "Read"),
    ("DescribeGroup", "", "Describe"),
    ("DescribeQuotas", "admin", ""),
    ("AlterQuotas", "admin", ""),
    ("AlterTopicConfig", "Alter", ""),
    ("CreatePartitions", "Alter", ""),
    ("DeleteRecords", "Delete", ""),
    ("DeleteGroup", "", "Delete"),
    ("DeleteTopic", "Delete", ""),
    ("CreateTopic", "Create", ""),
];

/// A request about the topic `t` and the group `g`. Each kind takes the fields that it has.
fn request(kind: &str, changes: &Value) -> Request {
    let mut fields = json!({
        "topic": "t", "name": "t", "topics": ["t"], "subscriptions": ["t"], "partition": 0,
        "consumer_group": "g", "group_id": "g", "member_id": "", "generation_id": 1,
        "session_timeout_ms": 6000, "rebalance_timeout_ms": 1, "protocol_type": "consumer",
        "assignments": [], "offset": 2, "max_messages": 1, "timestamp_ms": 0,
        "key": null, "value": [1], "records": [{"key": [1], "value": [1]}],
        "producer_epoch": 0, "sequence": 0, "base_sequence": 1, "txn_id": "x",
        "offsets": [["t", 0, 0]], "partition_offsets": [[0, 1]], "new_partition_count": 2,
        "configs": [{"key": "retention.ms", "value": "123456789"}], "entities": [["user", "u"]],
        "protocol_version": 2, "client_id": "test", "username": "u", "password": "p",
        "mechanism": "PLAIN", "auth_bytes": "\0u\0p", "message": "n,,n=u,r=x",
    });
    fields["alterations"] = json!([
        {"entity_type": "user", "entity_name": "u", "quota_key": "request_rate", "quota_value": 9}
    ]);
    fields
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().cloned().unwrap_or_default());
    match kind {
        "Ping" | "ListTopics" | "ListGroups" => fields = Value::Null,
        "AddPartitionsToTxn" => fields["partitions"] = json!([[fields["topic"], 0]]),
        _ => {}
    }
    serde_json::from_str(&json!({kind: fields}).to_string()).unwrap()
}

/// Topics, records, settings, offsets and quotas.
async fn state(broker: &mut TcpStream) -> Vec<Value> {
    let mut state = Vec::new();
    for kind in [
        "ListTopics",
        "ListGroups",
        "GetMetadata",
        "GetOffsetBounds",
        "DescribeTopicConfigs",
        "DescribeGroup",
        "DescribeQuotas",
    ] {
        let request = request(kind, &Value::Null);
        let answer = exchange(broker, &request, |stream| {
            stream.set_quickack(true).unwrap();
        });
        state.push(json!(in_time(answer).await.unwrap()));
    }
    state
}

/// Transactions and group members cannot be listed, but they only change through requests.
async fn served_requests(pod: &Pod) -> u64 {
    let header = format!("Authorization: Bearer {TOKEN}\r\n");
    let mut stream = tcp(1, pod.http).await;
    let (_, data) = stream.http("GET /dashboard/data", &header, "").await;
    serde_json::from_str::<Value>(&data).unwrap()["total_requests"]
        .as_u64()
        .unwrap()
}

fn is_refusal(response: &Response) -> bool {
    let marks = ["_AUTHORIZATION_FAILED", "AUTHENTICATION_REQUIRED"];
    matches!(response, Response::Error { message } if marks.iter().any(|mark| message.contains(mark)))
}

#[tokio::test]
async fn each_request_needs_exactly_its_rights_and_a_refusal_changes_nothing() {
    let mut holders = vec![("", "")];
    holders.extend(RIGHTS.iter().flat_map(|&right| [(right, ""), ("", right)]));
    holders.extend([
        ("Describe", "Describe"),
        ("Read", "Describe"),
        ("Describe", "Read"),
        ("Read", "Read"),
        ("admin", ""),
    ]);
    let mut policy = policy();
    for (topic, group) in &holders {
        let only = |right| Vec::from_iter(RIGHTS.contains(right).then_some(right));
        policy["users"][format!("{topic}-{group}")] = user(json!({
            "admin": *topic == "admin", "topics": {"t": only(topic)}, "groups": {"g": only(group)},
        }));
    }
    // Everybody gets a producer id before the rules apply.
    policy["rules"] = false.into();
    let pod = Pod::guarded(&policy);
    let _running = pod.start().await;
    let mut users = Vec::new();
    for (topic, group) in holders {
        let mut stream = pod.as_user(&format!("{topic}-{group}")).await;
        stream.ok(&publish("t", 0, "x")).await;
        stream
            .ok(&request("CommitOffset", &json!({"offset": 1})))
            .await;
        users.push((Some((topic, group)), stream.init(None).await.0, stream));
    }
    policy["rules"] = true.into();
    pod.apply(&policy).await;
    let (mut broker, mut numbers) = (pod.direct().await, BTreeSet::new());
    let foreign = json!({"producer_id": users.last().unwrap().1});
    let covers = |held: &str, needed: &str| {
        needed.is_empty() || held == needed || needed == "Describe" && !held.is_empty()
    };
    for (kind, on_topic, on_group) in TABLE {
        let stolen = request(kind, &foreign);
        numbers.insert(stolen.to_bytes().unwrap()[0]);
        let uses_id = kind != "InitProducerId" && json!(stolen)[kind]["producer_id"].is_u64();
        let mut stranger = (None, users[0].1, pod.stranger().await);
        let (before, mut allowed) = (state(&mut broker).await, Vec::new());
        // Refusals come first, while the request would still change something.
        for (rights, id, stream) in users.iter_mut().chain([&mut stranger]) {
            let is_admin = *rights == Some(("admin", ""));
            let has_rights = rights
                .is_some_and(|(topic, group)| covers(topic, on_topic) && covers(group, on_group));
            let is_allowed = on_topic == "anybody" || is_admin || has_rights;
            let own = request(kind, &json!({"producer_id": id}));
            if !is_allowed || uses_id && !is_admin {
                let served = served_requests(&pod).await;
                let answer = stream
                    .request(if is_allowed { &stolen } else { &own })
                    .await
                    .unwrap();
                assert!(is_refusal(&answer), "{kind} by {rights:?}: {answer:?}");
                // For a writer, the proxy may ask whether the topic exists.
                if !(is_allowed && kind.contains("Publish")) {
                    assert_eq!(served_requests(&pod).await, served, "{kind} by {rights:?}");
                }
                assert_eq!(state(&mut broker).await, before, "{kind} by {rights:?}");
            }
            allowed.extend(is_allowed.then_some((rights, own, stream)));
        }
        for (rights, own, stream) in allowed {
            let served = served_requests(&pod).await;
            let answer = stream.request(&own).await.unwrap();
            assert!(!is_refusal(&answer), "{kind} by {rights:?}: {answer:?}");
            // Whether a commit reaches the broker depends on its offsets.
            if kind == "CommitTransaction" {
                continue;
            }
            let is_local = rights.is_none()
                || ["Authenticate", "Scram", "Txn", "AlterQuotas"]
                    .iter()
                    .any(|part| kind.contains(part))
                || kind.ends_with("Transaction");
            assert_eq!(
                served_requests(&pod).await == served,
                is_local,
                "{kind} by {rights:?}"
            );
        }
    }
    assert_eq!(numbers.len(), 40);
}

#[tokio::test]
async fn lists_show_only_what_the_user_may_describe() {
    let pod = Pod::guarded(&policy());
    let _running = pod.start().await;
    let mut admin = pod.as_user("rivven:operator").await;
    for topic in ["orders", "secret"] {
        admin.ok(&create_topic(topic, 1)).await;
        for group in ["analytics", "secret"] {
            let fields = json!({"topic": topic, "consumer_group": group, "offset": 0});
            admin.ok(&request("CommitOffset", &fields)).await;
            admin.ok(&request("AlterTopicConfig", &fields)).await;
        }
    }
    let mut reader = pod.as_user("analytics").await;
    for (kind, visible) in [
        ("ListTopics", "orders"),
        ("ListGroups", "analytics"),
        ("DescribeGroup", "orders"),
        ("DescribeTopicConfigs", "orders"),
    ] {
        let list = request(kind, &json!({"topics": [], "consumer_group": "analytics"}));
        assert_contains(admin.ok(&list).await, "secret");
        let answer = format!("{:?}", reader.ok(&list).await);
        assert!(
            answer.contains(visible) && !answer.contains("secret"),
            "{answer}"
        );
    }
    let both = json!({
        "topics": ["orders", "secret"], "subscriptions": ["orders", "secret"],
        "offsets": [["orders", 0, 0], ["secret", 0, 0]], "group_id": "analytics", "producer_id": 1,
    });
    for kind in [
        "DescribeTopicConfigs",
        "GetClusterMetadata",
        "JoinGroup",
        "AddOffsetsToTxn",
    ] {
        reader.fails(&request(kind, &both), "topic secret").await;
    }
}

#[tokio::test]
async fn a_busy_writer_does_not_bring_back_a_deleted_topic() {
    let pod = Pod::guarded(&policy());
    let _running = pod.start().await;
    let mut admin = pod.as_user("rivven:operator").await;
    let mut writer = pod.as_user("order-service").await;
    let (record, delete) = (
        publish("orders", 0, vec![0; 100_000]),
        Request::DeleteTopic {
            name: "orders".into(),
        },
    );
    for _ in 0..10 {
        writer.fails(&record, "may not Create topic orders").await;
        admin.fails(&bounds("orders", 0), "not found").await;
        admin.ok(&create_topic("orders", 1)).await;
        writer.ok(&record).await;
        tokio::join!(writer.request(&record), admin.ok(&delete))
            .0
            .unwrap();
    }
}
