//! One test's S3 store: a relay to the shared MinIO, which the test can stop without affecting others.

use std::time::Duration;

use anyhow::{Context, Result};
use rivven_e2e::Place;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::long::pipeline::lake;

pub struct Store {
    /// The URL at which pods reach the store.
    pub url: String,
    is_stopped: watch::Sender<bool>,
}

impl Store {
    pub async fn start(place: &Place) -> Result<Self> {
        let minio = lake(&["s3"]).await?;
        let minio = minio.strip_prefix("http://").context("MinIO's URL")?;
        let minio = minio.to_owned();
        let listener = TcpListener::bind("0.0.0.0:0").await?;
        let (host, port) = (place.host().await?, listener.local_addr()?.port());
        let (is_stopped, changes) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, minio.clone(), changes.clone()));
            }
        });
        let url = format!("http://{host}:{port}");
        Ok(Self { url, is_stopped })
    }

    /// Starts an outage of the store and returns at once, so that other faults can overlap the outage.
    pub fn stop_for(&self, duration: Duration) {
        let is_stopped = self.is_stopped.clone();
        is_stopped.send_replace(true);
        tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            is_stopped.send_replace(false);
        });
    }
}

async fn relay(mut client: TcpStream, minio: String, mut is_stopped: watch::Receiver<bool>) {
    let copy = async {
        let mut server = TcpStream::connect(minio).await?;
        copy_bidirectional(&mut client, &mut server).await
    };
    tokio::select! {
        biased;
        _ = is_stopped.wait_for(|is_stopped| *is_stopped) => {}
        _ = copy => {}
    }
}
