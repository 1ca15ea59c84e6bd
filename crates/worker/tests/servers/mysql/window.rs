//! Changes between reading a chunk and publishing it.

use std::net::SocketAddr;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use super::case::Case;
use crate::support::process::address;

type Pauses = mpsc::Sender<oneshot::Sender<()>>;

/// Holds back the request for the end of the log that follows a chunk, until the test has answered.
async fn forward(client: TcpStream, server: SocketAddr, pauses: Pauses) -> std::io::Result<()> {
    let (mut answers, mut to_server) = TcpStream::connect(server).await?.into_split();
    let (mut requests, mut to_client) = client.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut answers, &mut to_client).await });
    let mut has_read = false;
    loop {
        let header = requests.read_u32_le().await?;
        let mut packet = vec![0; header as usize & 0xFF_FFFF];
        requests.read_exact(&mut packet).await?;
        let text = String::from_utf8_lossy(&packet);
        has_read |= text.contains("FORCE INDEX");
        if text.ends_with(" STATUS") && std::mem::take(&mut has_read) {
            let (done, is_done) = oneshot::channel();
            let _ = pauses.send(done).await;
            let _ = is_done.await;
        }
        to_server
            .write_all(&[&header.to_le_bytes(), &packet[..]].concat())
            .await?;
    }
}

pub(super) async fn changes_during_a_chunk(mut case: Case<'_>) {
    let changes = [
        (
            "a",
            "UPDATE a SET v = 'new' WHERE id = 1; DELETE FROM a WHERE id = 2; UPDATE a SET id = 9 WHERE id = 3",
            "uddiI",
        ),
        ("b", "TRUNCATE b; INSERT INTO b VALUES (1, 'new')", "ti"),
        ("c", "ALTER TABLE c ADD added int DEFAULT 7", "TIIII"),
    ];
    for (table, ..) in changes {
        case.sql(&format!("CREATE TABLE {table} (id int PRIMARY KEY, v text); INSERT INTO {table} VALUES (1, ''), (2, ''), (3, ''), (4, '')")).await;
    }
    case.sql(
        "CREATE USER plain; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO plain",
    )
    .await;
    let (proxy, server) = (address(), case.server.address);
    case.config = json!({
        "database": case.name, "port": proxy.port(), "user": "plain", "password": null, "tls": { "mode": "disable" },
    });
    let (listener, (sender, mut pauses)) =
        (TcpListener::bind(proxy).await.unwrap(), mpsc::channel(1));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, server, sender.clone()));
        }
    });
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
