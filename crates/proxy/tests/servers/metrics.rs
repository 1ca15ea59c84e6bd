//! The metrics equal what a client counts.

use rivven_test_support::process::Signal;
use rivven_test_support::wait::{eventually, in_time};
use rivven_test_support::wire::{bounds, consume, create_topic, publish_batch};
use tokio::io::AsyncWriteExt;

use crate::support::access::idempotent;
use crate::support::client::{Client, tcp};
use crate::support::pod::Pod;

/// HTTP/1.0 has no chunks, which could end within a line.
async fn scrape(pod: &Pod) -> String {
    let mut stream = tcp(1, pod.http).await;
    stream
        .write_all(b"GET /metrics HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    stream.rest().await
}

#[tokio::test]
async fn records_requests_connections_and_sizes_are_counted() {
    let mut pod = Pod::inspecting();
    let broker = pod.start_broker().await;
    let data = broker.data.path();
    pod.flags
        .push(format!("--data-dir={}/.proxy", data.display()).leak());
    let _proxy = pod.start_proxy().await;
    let mut client = pod.stranger().await;
    client.ok(&create_topic("orders", 1)).await;
    client.fails(&create_topic("orders", 1), "exists").await;
    client
        .ok(&publish_batch("orders", 0, vec![vec![0xff; 50_000]; 3]))
        .await;
    // The second is a duplicate.
    for _ in 0..2 {
        client.ok(&idempotent((1, 0), 0, 7)).await;
    }
    client
        .fails(&publish_batch("wal", 0, ["refused"]), "INVALID")
        .await;
    client.ok(&consume("orders", 0, 1)).await;
    client.fails(&consume("made-up", 0, 0), "").await;
    client.fails(&bounds("orders", 9), "not found").await;

    let files = std::fs::read_dir(data.join("orders/partition-0")).unwrap();
    let bytes: u64 = files.map(|it| it.unwrap().metadata().unwrap().len()).sum();
    let has = async |line: &str| {
        scrape(&pod)
            .await
            .contains(&format!("\nrivven_proxy_{line}\n"))
    };
    let size = format!(r#"topic_disk_bytes{{topic="orders"}} {bytes}"#);
    eventually(&size, async || has(&size).await).await;
    let text = scrape(&pod).await;
    for line in [
        r#"records_in_total{topic="orders"} 4"#,
        r#"record_bytes_in_total{topic="orders"} 150007"#,
        r#"records_out_total{topic="orders"} 3"#,
        r#"record_bytes_out_total{topic="orders"} 100007"#,
        r#"requests_total{user="",topic="orders"} 4"#,
        r#"operations_total{operation="IdempotentPublish",outcome="ok"} 2"#,
        r#"operations_total{operation="PublishBatch",outcome="invalid"} 1"#,
        r#"operations_total{operation="CreateTopic",outcome="already_exists"} 1"#,
        r#"operations_total{operation="Consume",outcome="not_found"} 1"#,
        r#"operations_total{operation="GetOffsetBounds",outcome="not_found"} 1"#,
        r#"operation_duration_seconds_count{operation="Consume"} 2"#,
        "connections 1",
    ] {
        assert!(has(line).await, "{line} is not in {text}");
    }
    assert!(text.contains("\nrivven_proxy_disk_writable_bytes ") && !text.contains("made-up"));
    drop(client);
    eventually("the connection's end", async || has("connections 0").await).await;
}

#[tokio::test]
async fn a_failure_is_counted_from_zero() {
    let pod = Pod::inspecting();
    let _running = pod.start().await;
    let series = r#"rivven_proxy_operations_total{operation="PublishBatch",outcome="invalid"}"#;
    let counts = async |count: u32| scrape(&pod).await.contains(&format!("{series} {count}\n"));
    assert!(counts(0).await);
    let refused = publish_batch("wal", 0, ["refused"]);
    pod.stranger().await.fails(&refused, "INVALID").await;
    eventually("the failure", async || counts(1).await).await;
}

#[tokio::test]
async fn the_proxy_serves_its_own_series_while_the_broker_hangs() {
    let pod = Pod::inspecting();
    let (_proxy, mut broker) = pod.start().await;
    for (signal, is_up) in [(Signal::STOP, false), (Signal::CONT, true)] {
        broker.process.signal(signal);
        let line = format!("\nrivven_proxy_broker_up {}\n", u8::from(is_up));
        // A signal takes a moment to reach all threads.
        eventually(&line, async || {
            let text = in_time(scrape(&pod)).await;
            assert!(
                text.contains(" 200 OK") && text.contains("\nrivven_proxy_connections "),
                "{text}"
            );
            text.contains(&line) && text.contains("rivven_info") == is_up
        })
        .await;
    }
    broker.process.kill();
    assert_eq!(pod.get("/metrics").await.0, 502);
}
