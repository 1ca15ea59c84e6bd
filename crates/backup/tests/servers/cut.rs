//! A network that is cut while a backup runs.

use rivven_test_support::wire::append;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::broker::Released;
use crate::bucket::{self, Bucket};
use crate::cli::Site;
use crate::made::{noise, orders};

/// The part of the network that leads to a server on loopback.
struct Wire {
    address: String,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    cut: bool,
    /// It carries no more than a MiB, but keeps its connections.
    held: bool,
    /// In bytes, both ways.
    carried: usize,
    /// Connections while it was cut.
    refused: usize,
}

impl Wire {
    async fn to(server: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (server, state) = (server.to_owned(), watch::Sender::<State>::default());
        let own = state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if own.borrow().cut {
                    own.send_modify(|state| state.refused += 1);
                    continue;
                }
                let server = TcpStream::connect(&server).await.unwrap();
                tokio::spawn(carry(client, server, own.clone()));
            }
        });
        Self { address, state }
    }

    /// Cuts it when it has carried a MiB, and mends it when somebody has noticed and `meanwhile` is done.
    async fn fail_for_a_moment(&self, meanwhile: impl Future<Output = ()>) {
        let mut seen = self.state.subscribe();
        seen.wait_for(|state| state.carried > 1 << 20)
            .await
            .unwrap();
        self.state.send_modify(|state| state.cut = true);
        seen.wait_for(|state| state.refused > 0).await.unwrap();
        meanwhile.await;
        self.state.send_modify(|state| state.cut = false);
    }
}

async fn carry(client: TcpStream, server: TcpStream, state: watch::Sender<State>) {
    let mut seen = state.subscribe();
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        _ = async { tokio::join!(copy(from_client, to_server, &state), copy(from_server, to_client, &state)) } => {}
        _ = seen.wait_for(|state| state.cut) => {}
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    state: &watch::Sender<State>,
) {
    let mut part = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut part).await {
        if to.write_all(&part[..length]).await.is_err() {
            break;
        }
        state.send_modify(|state| state.carried += length);
        let is_free = |state: &State| !state.held || state.carried <= 1 << 20;
        drop(state.subscribe().wait_for(is_free).await);
    }
    let _ = to.shutdown().await;
}

#[tokio::test]
async fn a_backup_goes_on_when_the_network_is_there_again() {
    let broker = Released::with(&orders((0..2000).map(noise))).await;
    let bucket = Bucket::start().await;
    let mut variables = bucket.variables();
    let endpoint = variables
        .iter_mut()
        .find(|(name, _)| name == "AWS_ENDPOINT_URL");
    let (_, endpoint) = endpoint.unwrap();
    let wires = [
        Wire::to(&broker.address).await,
        Wire::to(endpoint.trim_start_matches("http://")).await,
    ];
    *endpoint = format!("http://{}", wires[1].address);
    let site = Site::anonymous().in_bucket(bucket::URL, variables);
    let mut run = site.spawn(&site.creation(&wires[0].address));
    for wire in &wires {
        wire.fail_for_a_moment(async {}).await;
    }
    assert_eq!(run.exit_code().await, Some(0));

    let saved = Site::anonymous().in_bucket(bucket::URL, bucket.variables());
    let back = saved.restored("").await.everything().await;
    assert!(back == broker.everything().await);
}

#[tokio::test]
async fn records_that_expire_during_the_first_backup_are_reported_by_its_restore_only() {
    // The offset 900 never had a record.
    let offsets = (0..1000).filter(|offset| *offset != 900);
    let broker = Released::with(&orders(offsets.map(noise))).await;
    // Some of the records expire, and then all.
    for (expired, gaps) in [(700, 1), (1000, 0)] {
        let (site, wire) = (Site::new(), Wire::to(&broker.address).await);
        let expire = async {
            let mut client = broker.client().await;
            append(&mut client, "orders", 0, "new").await.unwrap();
            broker.expire("orders", expired).await;
        };
        let create = site.creation(&wire.address);
        let (outcome, ()) = tokio::join!(site.run(&create), wire.fail_for_a_moment(expire));
        assert_eq!(outcome.ok()["gaps"], gaps, "{outcome:?}");
        let restored = site.restore("").await;
        assert!(
            restored["missed"]["records"].as_u64() > Some(0),
            "{restored}"
        );
        site.read("verify").await.ok();
    }
}

#[tokio::test]
async fn records_that_expire_while_a_later_run_or_a_follower_reads_are_missed() {
    for follows in [false, true] {
        let (site, empty) = (Site::new(), Released::with(&orders([])).await);
        site.create(&empty, "").await;
        let broker = Released::with(&orders((0..1000).map(noise))).await;
        let wire = Wire::to(&broker.address).await;
        wire.state.send_modify(|state| state.held = true);
        let expire = async {
            let mut seen = wire.state.subscribe();
            drop(seen.wait_for(|state| state.carried > 1 << 20).await);
            broker.expire("orders", 900).await;
            wire.state.send_modify(|state| state.held = false);
        };
        let missed = if follows {
            let follower = site.follow(&wire.address, 1).await;
            expire.await;
            follower.has_saved().await["missed"].take()
        } else {
            let create = site.creation(&wire.address);
            tokio::join!(site.run(&create), expire).0.ok()["missed"].take()
        };
        assert!(
            missed["offsets"].to_string().contains(" to 899"),
            "{missed}"
        );
    }
}
