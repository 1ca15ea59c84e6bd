//! Stands between a worker and its store, and holds back chosen writes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::support::process::address;

#[derive(Default)]
struct State {
    /// A part of a request line, and how many writes with it may pass.
    closes_at: Option<(&'static str, usize)>,
    held: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Gate(Arc<Mutex<State>>, Arc<Notify>);

impl Gate {
    /// Becomes the endpoint of the sink.
    pub(super) async fn before(sink: &mut Value) -> Self {
        let (endpoint, own) = (&mut sink["config"]["s3"]["endpoint"], address());
        let store = endpoint.as_str().unwrap().trim_start_matches("http://");
        let store = store.parse().unwrap();
        *endpoint = json!(format!("http://{own}"));
        let (listener, gate) = (TcpListener::bind(own).await.unwrap(), Self::default());
        let server = gate.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(client, store));
            }
        });
        gate
    }

    async fn serve(self, mut client: TcpStream, store: SocketAddr) -> std::io::Result<u64> {
        let mut store = TcpStream::connect(store).await?;
        client.set_nodelay(true)?;
        store.set_nodelay(true)?;
        let ((mut requests, mut client), (mut responses, mut store)) =
            (client.split(), store.split());
        let forward = async {
            let mut buffer = vec![0; 1 << 16];
            // A client waits for each response, so a request begins with a read.
            while let count @ 1.. = requests.read(&mut buffer).await? {
                if !self.passes(&buffer[..count]) {
                    self.1.notified().await;
                }
                store.write_all(&buffer[..count]).await?;
            }
            Ok(0)
        };
        tokio::select! {
            end = forward => end,
            end = tokio::io::copy(&mut responses, &mut client) => end,
        }
    }

    fn passes(&self, bytes: &[u8]) -> bool {
        let writes = ["PUT /lake", "POST /lake", "DELETE /lake"];
        if !writes.iter().any(|it| bytes.starts_with(it.as_bytes())) {
            return true;
        }
        let line = String::from_utf8_lossy(bytes.split(|it| *it == b'\r').next().unwrap());
        let state = &mut *self.0.lock().unwrap();
        match (state.closes_at.as_mut()).filter(|(part, _)| line.contains(part)) {
            Some((_, 0)) => {
                state.held = Some(line.into());
                return false;
            }
            Some((_, count)) => *count -= 1,
            None => {}
        }
        true
    }

    pub(super) fn close_at(&self, part: &'static str, after: usize) {
        self.0.lock().unwrap().closes_at = Some((part, after));
    }

    pub(super) fn held(&self) -> Option<String> {
        self.0.lock().unwrap().held.clone()
    }

    /// Also lets the held write pass.
    pub(super) fn release(&self) {
        self.open();
        self.1.notify_waiters();
    }

    pub(super) fn open(&self) {
        *self.0.lock().unwrap() = State::default();
    }
}
