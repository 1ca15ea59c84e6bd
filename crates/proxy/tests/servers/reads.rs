//! Readers beside writers, gaps, and the stop of the broker.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use rivven_broker_client::END_OF_GAP;
use rivven_protocol::{Request, Response};
use rivven_test_support::process::Signal;
use rivven_test_support::servers::Released;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{create_topic, publish, publish_batch, receive, send};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::client::Client;
use crate::support::pod::Pod;
use crate::transactions::lose_an_answer;

fn read(offset: u64, isolation_level: Option<u8>, max_wait_ms: Option<u64>) -> Request {
    Request::Consume {
        topic: "orders".into(),
        partition: 0,
        offset,
        max_messages: 100,
        isolation_level,
        max_wait_ms,
    }
}

async fn offsets(stream: &mut TcpStream, request: &Request) -> Vec<u64> {
    match stream.ok(request).await {
        Response::Messages { messages } => messages.iter().map(|it| it.offset).collect(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_old_record_is_served_while_a_write_is_held_and_the_held_one_is_not() {
    let real = Pod::inspecting();
    let _running = real.start_with_orders().await;
    let pod = Pod {
        broker_http: real.broker_http,
        ..Pod::inspecting()
    };
    let relay = TcpListener::bind(pod.broker).await.unwrap();
    tokio::spawn(lose_an_answer(relay, real.broker));
    let _proxy = pod.start_proxy().await;
    let (mut writer, mut reader) = (pod.stranger().await, pod.stranger().await);
    writer.ok(&publish("orders", 0, "old")).await;
    let _held = tokio::spawn(async move { writer.request(&publish("orders", 0, "held")).await });
    eventually("the record", async || real.stored_orders().await == 2).await;
    for isolation_level in [None, Some(1)] {
        assert_eq!(
            offsets(&mut reader, &read(0, isolation_level, None)).await,
            [0]
        );
    }
    // The sync of a later record covers it.
    reader.ok(&publish("orders", 0, "later")).await;
    assert_eq!(offsets(&mut reader, &read(1, None, None)).await, [1, 2]);
}

#[tokio::test]
async fn a_page_with_an_unanswered_record_is_not_sent_if_the_broker_dies() {
    let real = Pod::inspecting();
    let _running = real.start_with_orders().await;
    let pod = Pod {
        broker_http: real.broker_http,
        ..Pod::inspecting()
    };
    let (relay, broker) = (TcpListener::bind(pod.broker).await.unwrap(), real.broker);
    let (die, dead) = watch::channel(false);
    tokio::spawn(async move {
        while let Ok((proxy, _)) = relay.accept().await {
            let (die, mut dead) = (die.clone(), dead.clone());
            tokio::spawn(async move {
                tokio::select! {
                    _ = dead.wait_for(|dead| *dead) => {}
                    _ = die_during_a_read(proxy, broker, &die) => {}
                }
            });
        }
    });
    let _proxy = pod.start_proxy().await;
    let (mut writer, mut reader) = (pod.stranger().await, pod.stranger().await);
    let _held = tokio::spawn(async move { writer.request(&publish("orders", 0, "held")).await });
    eventually("the record", async || real.stored_orders().await == 1).await;
    let answer = reader.request(&read(0, None, None)).await;
    assert!(answer.is_err(), "{answer:?}");
}

/// Answers no write. All connections end once the proxy has asked what is synced.
async fn die_during_a_read(
    mut proxy: TcpStream,
    broker: SocketAddr,
    die: &watch::Sender<bool>,
) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    loop {
        send(&mut broker, &receive(&mut proxy, |_| {}).await?).await?;
        let answer = receive(&mut broker, |_| {}).await?;
        let (response, ..) = Response::from_wire(&answer).unwrap();
        if !matches!(response, Response::Published { .. }) {
            send(&mut proxy, &answer).await?;
        }
        if matches!(response, Response::OffsetBounds { .. }) {
            die.send_replace(true);
        }
    }
}

/// A broker with 400 records in segments of about 100, and their files.
async fn segmented() -> (Pod, Released, Vec<PathBuf>) {
    let mut pod = Pod::inspecting();
    pod.broker_settings = vec![("RIVVEN_MAX_SEGMENT_SIZE", "16384")];
    let broker = pod.start_broker().await;
    let data_dir = format!("--data-dir={}/.proxy", broker.data.path().display());
    pod.flags.push(data_dir.leak());
    let mut direct = pod.direct().await;
    direct.ok(&create_topic("orders", 1)).await;
    direct
        .ok(&publish_batch("orders", 0, vec![vec![b'x'; 120]; 400]))
        .await;
    let files = fs::read_dir(broker.data.path().join("orders/partition-0")).unwrap();
    let mut logs: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    logs.retain(|path| path.extension().is_some_and(|it| it == "log"));
    logs.sort();
    (pod, broker, logs)
}

#[tokio::test]
async fn a_gap_ends_at_the_next_record_and_damage_is_reported() {
    let (pod, mut broker, logs) = segmented().await;
    let base = |index: usize| {
        logs[index]
            .file_stem()
            .unwrap()
            .to_str()
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    // Compaction has emptied the second segment, and the first record of the third is damaged.
    broker.process.kill();
    fs::write(&logs[1], "").unwrap();
    fs::write(logs[1].with_extension("index"), "").unwrap();
    let mut damaged = fs::read(&logs[2]).unwrap();
    damaged[20] ^= 1;
    fs::write(&logs[2], damaged).unwrap();
    broker.restart().await;
    let _proxy = pod.start_proxy().await;

    let mut stream = pod.stranger().await;
    let next = offsets(&mut stream, &read(base(1), None, None)).await[0];
    assert!((base(2) + 1..base(2) + 30).contains(&next), "{next}");
    let asked = stream.ok(&read(base(1), Some(END_OF_GAP), None)).await;
    assert!(matches!(asked, Response::OffsetBounds { latest, .. } if latest == next));
    let health: Value = pod.get("/health").await.1.parse().unwrap();
    let skip = format!(
        "readers skip the offsets {}..{next} of orders/0, because the broker cannot read them",
        base(1)
    );
    assert_eq!(health["proxy"]["losses"], json!([skip]));
}

#[tokio::test]
async fn no_idle_or_waiting_client_holds_up_the_stop_of_the_broker() {
    let mut pod = Pod::inspecting();
    pod.broker_settings = vec![("RUST_LOG", "info")];
    let (mut proxy, mut broker) = pod.start_with_orders().await;
    let (mut idle, mut waiting) = (pod.stranger().await, pod.stranger().await);
    assert!(idle.ping().await && waiting.ping().await);
    let poll = read(0, None, Some(30_000));
    let stop = async {
        // This request is served after the poll has arrived.
        assert!(idle.ping().await);
        proxy.signal(Signal::TERM);
        broker.process.terminate().await
    };
    let (page, code) = tokio::join!(offsets(&mut waiting, &poll), stop);
    assert!(page.is_empty() && code == Some(0));
    // Otherwise it reports a timeout, after ten seconds.
    assert!(broker.process.log().contains("All connections drained"));
    assert!(!broker.process.log().contains("Connection drain timeout"));
    assert_eq!(proxy.exit_code().await, Some(0));
}
