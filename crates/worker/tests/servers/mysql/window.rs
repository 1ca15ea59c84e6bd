//! Changes between reading a chunk and publishing it.

use std::net::SocketAddr;

use rivven_test_support::wait::in_time;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use super::case::Case;
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use crate::support::process::address;

type Pauses = mpsc::Sender<oneshot::Sender<()>>;

/// The proxy damages the event that deletes a row with this value.
const DAMAGED: &str = "damaged in transit";

/// Reads a packet with its header of four bytes.
async fn read_packet(stream: &mut OwnedReadHalf) -> std::io::Result<Vec<u8>> {
    let header = stream.read_u32_le().await?;
    let mut body = vec![0; header as usize & 0xFF_FFFF];
    stream.read_exact(&mut body).await?;
    Ok([&header.to_le_bytes(), &body[..]].concat())
}

async fn forward_answers(
    mut server: OwnedReadHalf,
    mut client: OwnedWriteHalf,
) -> std::io::Result<()> {
    // These are offsets in the packet of a row event of version 1, which MariaDB writes.
    const EVENT_TYPE: usize = 9;
    const COLUMN_COUNT: usize = 32;
    const DELETE_ROWS: u8 = 25;
    client.as_ref().set_nodelay(true)?;
    loop {
        let mut packet = read_packet(&mut server).await?;
        if String::from_utf8_lossy(&packet).contains(DAMAGED) && packet[EVENT_TYPE] == DELETE_ROWS {
            packet[COLUMN_COUNT] += 1;
        }
        client.write_all(&packet).await?;
    }
}

/// Holds back the request for the end of the log that follows a chunk, until the test has answered.
async fn forward(client: TcpStream, server: SocketAddr, pauses: Pauses) -> std::io::Result<()> {
    let (answers, mut to_server) = TcpStream::connect(server).await?.into_split();
    let (mut requests, to_client) = client.into_split();
    tokio::spawn(forward_answers(answers, to_client));
    let mut has_read = false;
    loop {
        let packet = read_packet(&mut requests).await?;
        let text = String::from_utf8_lossy(&packet);
        has_read |= text.contains("FORCE INDEX");
        if text.ends_with(" STATUS") && std::mem::take(&mut has_read) {
            let (done, is_done) = oneshot::channel();
            let _ = pauses.send(done).await;
            let _ = is_done.await;
        }
        to_server.write_all(&packet).await?;
    }
}

/// Points the source to a proxy, which pauses after each chunk until the test drops what it has received.
async fn start_proxy(case: &mut Case<'_>) -> mpsc::Receiver<oneshot::Sender<()>> {
    case.sql(
        "CREATE USER plain; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO plain",
    )
    .await;
    let (proxy, server) = (address(), case.server.address);
    case.config = json!({
        "database": case.name, "port": proxy.port(), "user": "plain", "password": null, "tls": { "mode": "disable" },
    });
    let (listener, (sender, pauses)) = (TcpListener::bind(proxy).await.unwrap(), mpsc::channel(1));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, server, sender.clone()));
        }
    });
    pauses
}

pub(super) async fn changes_during_a_chunk(mut case: Case<'_>) {
    let changes = [
        (
            "a",
            "UPDATE a SET v = 'new' WHERE id = 1; DELETE FROM a WHERE id = 2; UPDATE a SET id = 9 WHERE id = 3",
            "uddiI",
        ),
        // No row of the chunk is left, so the insert is repeated with the copy's end marker.
        ("b", "TRUNCATE b; INSERT INTO b VALUES (1, 'new')", "tiI"),
        ("c", "ALTER TABLE c ADD added int DEFAULT 7", "TIIII"),
    ];
    for (table, ..) in changes {
        case.sql(&format!("CREATE TABLE {table} (id int PRIMARY KEY, v text); INSERT INTO {table} VALUES (1, ''), (2, ''), (3, ''), (4, '')")).await;
    }
    let mut pauses = start_proxy(&mut case).await;
    let worker = case.start();
    for (_, change, _) in changes {
        let pause = tokio::time::timeout(std::time::Duration::from_mins(2), pauses.recv());
        let _paused = pause.await.unwrap();
        case.sql(change).await;
    }
    drop(pauses);
    for (table, _, history) in changes {
        case.assert_equal(&worker, table).await;
        assert_eq!(case.history(table).await, history, "{table}");
    }
}

/// The copied table is not at fault. If only its copy failed, the rest of the transaction would be lost.
#[tokio::test]
async fn an_unreadable_row_event_during_a_copy_stops_the_source_and_loses_nothing() {
    let broker = Broker::start().await;
    let server = Mysql::start(Flavor::Mariadb, &[]).await;
    let mut case = Case::new(&broker, &server, "damaged").await;
    case.sql(&format!(
        "CREATE TABLE parent (id int PRIMARY KEY, v text); INSERT INTO parent VALUES (1, '{DAMAGED}');
        CREATE TABLE t (id int PRIMARY KEY, p int, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE);
        INSERT INTO t VALUES (1, NULL)"
    ))
    .await;
    let mut pauses = start_proxy(&mut case).await;
    case.config["include_tables"] = json!(["t"]);
    let mut worker = case.start();
    let pause = in_time(pauses.recv()).await;
    case.sql("BEGIN; DELETE FROM parent; INSERT INTO t VALUES (2, NULL); COMMIT")
        .await;
    drop((pause, pauses));
    let error = "cannot copy damaged.t: cannot read a change of damaged.parent";
    worker.assert_error("in", "failed", error).await;

    worker.edit(&json!({ "port": server.address.port() }));
    case.assert_equal(&worker, "t").await;
    let history = case.history("t").await;
    assert!(history.contains('i'), "the insert was skipped: {history}");
}
