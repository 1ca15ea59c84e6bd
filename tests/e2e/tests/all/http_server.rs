//! An HTTP server that responds to each poll with the next marker, and records the requests.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use rivven_e2e::Place;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The requests that the server has received.
#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) polls: u64,
    pub(crate) bodies: Vec<String>,
    pub(crate) authorization: BTreeSet<String>,
}

/// Starts a server that ends with the test. Returns the URL by which pods reach it.
pub(crate) async fn start(place: &Place) -> Result<(String, Arc<Mutex<Requests>>)> {
    let listener = TcpListener::bind("0.0.0.0:0").await?;
    let (host, port) = (place.host().await?, listener.local_addr()?.port());
    let requests = Arc::new(Mutex::new(Requests::default()));
    let shared = requests.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(shared.clone(), stream));
        }
    });
    Ok((format!("http://{host}:{port}"), requests))
}

async fn serve(requests: Arc<Mutex<Requests>>, mut stream: TcpStream) -> Result<()> {
    let mut bytes = Vec::new();
    let mut buffer = [0_u8; 4096];
    loop {
        let head = bytes.windows(4).position(|four| four == b"\r\n\r\n");
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let header = |name: &str| {
            let line = text
                .lines()
                .find(|line| line.to_ascii_lowercase().starts_with(&format!("{name}:")));
            line.and_then(|line| line.split_once(':'))
                .map(|(_, value)| value.trim().to_owned())
        };
        let length: usize = header("content-length")
            .and_then(|value| value.parse().ok())
            .unwrap_or(0);
        if let Some(head) = head.filter(|head| bytes.len() >= head + 4 + length) {
            let body = {
                let mut requests = requests.lock().unwrap_or_else(PoisonError::into_inner);
                if text.starts_with("GET ") {
                    requests.polls += 1;
                    format!("{{\"mark\":\"<{}>\"}}", requests.polls)
                } else {
                    requests
                        .bodies
                        .push(String::from_utf8_lossy(&bytes[head + 4..]).into_owned());
                    requests.authorization.extend(header("authorization"));
                    "{}".to_owned()
                }
            };
            let answer = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(answer.as_bytes()).await?;
            return Ok(());
        }
        match stream.read(&mut buffer).await? {
            0 => return Ok(()),
            read => bytes.extend_from_slice(&buffer[..read]),
        }
    }
}
