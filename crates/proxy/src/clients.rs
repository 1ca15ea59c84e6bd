//! The client port.

use std::io;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rivven_listener::{Slot, Slots};
use rustls::pki_types::ServerName;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::access::{Gate, Identity};
use crate::addresses::Addresses;
use crate::certificates::Current;
use crate::frames::Stream;
use crate::inspect::{Inspector, Session};
use crate::listener::{self, Connection};
use crate::shutdown::{Running, Shutdown};
use crate::upstream::Upstream;
use crate::version::Version;
use crate::{broker, relay, tls};

/// rustls buffers up to 64 KiB for each.
const MAX_HANDSHAKES: usize = 512;
/// Connections of applications that have none to the broker.
pub(crate) const MAX_IDLE: usize = 4096;
const LOGIN_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a client that does not close can delay the exit.
const LINGER_AT_EXIT: Duration = Duration::from_millis(200);

pub(crate) struct ClientPort {
    pub(crate) broker: SocketAddrV4,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) tls: Option<(watch::Receiver<Current>, ServerName<'static>)>,
    pub(crate) inspector: Option<Inspector>,
    pub(crate) version: Arc<Version>,
    /// Apart from `addresses`, so that leaked connections never keep a client from opening new ones.
    pub(crate) idle: Mutex<Slots>,
    pub(crate) gate: Option<Arc<Gate>>,
    pub(crate) shutdown: Shutdown,
}

impl ClientPort {
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener, handshakes_per_ip: usize) {
        let slots = Slots::new(handshakes_per_ip, MAX_HANDSHAKES);
        listener::serve(listener, slots, |stream, client, slot| {
            self.clone().handle(stream, client, slot)
        })
        .await;
    }

    async fn handle(
        self: Arc<Self>,
        stream: TcpStream,
        client: IpAddr,
        mut slot: Slot,
    ) -> Result<()> {
        let _connected = self.inspector.as_ref().map(|it| it.metrics.connect());
        let mut login = None;
        let stream: Box<dyn Stream> = if let Some((certificates, name)) = &self.tls {
            let acceptor = certificates.borrow().tls.clients.clone();
            let stream = match listener::hold(&mut slot, listener::handshake(stream, acceptor))
                .await?
            {
                Connection::Tls(stream) => stream,
                Connection::Plaintext(_) => bail!("the client sent plaintext: turn on TLS in it"),
                Connection::Closed => return Ok(()),
            };
            if let (Some(_), Some([leaf, ..])) =
                (&self.gate, stream.get_ref().1.peer_certificates())
            {
                login = tls::login(leaf, name);
            }
            stream
        } else {
            Box::new(stream)
        };
        // Without logins, a client is admitted by now, and a burst must not displace it.
        let slot = self.gate.is_some().then_some(slot);
        let inspector = match &self.inspector {
            Some(inspector) if self.gate.is_some() || self.needs_workarounds(client).await? => {
                inspector
            }
            _ => return self.relay(stream, client).await,
        };
        let identity = Identity::new(self.gate.as_deref(), client, self.tls.is_some(), login);
        let session = Session::new(inspector, &identity, stream);
        match Box::pin(self.inspect(session, &identity, client, slot)).await {
            // One side has closed the connection.
            Err(error) if error.is::<io::Error>() => Ok(()),
            result => result,
        }
    }

    async fn needs_workarounds(&self, client: IpAddr) -> Result<bool> {
        let _counted = self.addresses.lease(client)?;
        Box::pin(self.version.needs_workarounds()).await
    }

    async fn relay(&self, stream: impl Stream, client: IpAddr) -> Result<()> {
        let running = self.shutdown.register();
        let lease = self.addresses.lease(client)?;
        let broker = broker::connect(lease.source, self.broker)
            .await
            .context("cannot connect to the broker")?;
        relay::run(stream, broker, running).await;
        Ok(())
    }

    async fn inspect(
        &self,
        mut session: Session<'_, impl Stream>,
        identity: &Identity<'_>,
        client: IpAddr,
        slot: Option<Slot>,
    ) -> Result<()> {
        // Until its login, a client counts as a handshake and takes no connection of the broker.
        let mut _guest = None;
        if let Some(mut slot) = slot {
            let admit = async {
                let log_in = async {
                    session.admit().await?;
                    session.count_guest().await
                };
                let admitted = timeout(LOGIN_TIMEOUT, log_in).await.ok();
                let admitted = admitted.context("the client did not log in within a minute")?;
                if admitted.is_err() {
                    session.close().await;
                }
                admitted
            };
            _guest = listener::hold(&mut slot, admit).await?;
        }
        // The process must not exit before a forwarder has its notice, even on an idle connection.
        let mut running = self.shutdown.register();
        let result = self
            .serve_admitted(&mut session, identity, client, &mut running)
            .await;
        session.notify_forwarder().await;
        result
    }

    fn take_idle_slot(&self, client: IpAddr) -> Slot {
        let mut idle = self.idle.lock();
        if idle.is_at_limit(client) {
            self.addresses.note_limited(client);
        }
        idle.take(client)
    }

    /// Connects to the broker whenever the client is active, until the session ends.
    async fn serve_admitted(
        &self,
        session: &mut Session<'_, impl Stream>,
        identity: &Identity<'_>,
        client: IpAddr,
        running: &mut Running,
    ) -> Result<()> {
        loop {
            let needs_workarounds = self.needs_workarounds(client).await?;
            ensure!(
                needs_workarounds || self.gate.is_some(),
                "the broker has another version now"
            );
            let lease = self.addresses.lease(client)?;
            let broker = Upstream::connect(lease.source, self.broker, lease.share.clone()).await?;
            let result = tokio::select! {
                biased;
                revoked = identity.watch_revocation() => revoked,
                ended = session.serve(broker, needs_workarounds, self.shutdown.register()) => ended,
                () = running.overdue() => return Ok(()),
            };
            if result.is_err() {
                session.notify_forwarder().await;
                session.close().await;
                return result;
            }
            if self.shutdown.has_begun() {
                session.notify_forwarder().await;
                let _ = timeout(LINGER_AT_EXIT, session.close()).await;
                return Ok(());
            }
            drop(lease);
            let mut slot = self.take_idle_slot(client);
            tokio::select! {
                biased;
                revoked = identity.watch_revocation() => revoked?,
                () = running.ends() => return Ok(()),
                woken = slot.keep(session.wake()) => woken.context("too many connections are idle")??,
            }
        }
    }
}
