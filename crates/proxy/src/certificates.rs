//! Decides which certificate is in use: the mounted one if it is valid, or else the last valid one.

use std::time::Duration;

use anyhow::{Context, Result};
use rustls::pki_types::ServerName;
use serde::Serialize;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::files::{Files, Paths};
use crate::tls::Tls;

/// A part of the answer of `/proxy/status`.
#[derive(Clone, Default, PartialEq, Serialize)]
pub(crate) struct Status {
    files: String,
    error: Option<String>,
}

pub(crate) struct Current {
    pub(crate) tls: Tls,
    pub(crate) status: Status,
}

pub(crate) struct Certificates {
    paths: Paths,
    name: ServerName<'static>,
    mounted: Files,
    parsed: Result<Tls, String>,
    current: watch::Sender<Current>,
}

impl Certificates {
    pub(crate) fn load(paths: Paths, name: ServerName<'static>) -> Result<Self> {
        let mounted = paths.mounted();
        let parsed = Tls::parse(&mounted);
        let tls = verified(&parsed, &name).or_else(|error| {
            // Even if it has expired since, as without a restart: the broker's probes need the proxy.
            let saved = paths.saved().and_then(|files| Tls::parse(&files).ok());
            saved.with_context(|| {
                format!("{error}, and there is no earlier certificate to use: correct the Secret")
            })
        })?;
        let current = watch::Sender::new(Current {
            tls,
            status: Status::default(),
        });
        let certificates = Self {
            paths,
            name,
            mounted,
            parsed,
            current,
        };
        certificates.evaluate();
        Ok(certificates)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Current> {
        self.current.subscribe()
    }

    pub(crate) async fn watch(mut self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let mounted = self.paths.mounted();
            if mounted != self.mounted {
                self.parsed = Tls::parse(&mounted);
                self.mounted = mounted;
            }
            // Also without a change, because a certificate becomes valid and expires.
            self.evaluate();
        }
    }

    fn evaluate(&self) {
        let verified = verified(&self.parsed, &self.name);
        let status = Status {
            files: self.mounted.hash(),
            error: verified.as_ref().err().cloned(),
        };
        if status == self.current.borrow().status {
            return;
        }
        let tls = match verified {
            Ok(tls) => {
                info!(files = status.files, "using the mounted certificate");
                if let Err(error) = self.paths.save(&self.mounted) {
                    let directory = self.paths.state_dir.display();
                    warn!(
                        "cannot write to {directory}, so a restart needs a valid Secret: {error}"
                    );
                }
                tls
            }
            Err(error) => {
                warn!(
                    "{error}: correct the Secret. The last accepted certificate and CAs stay in use"
                );
                self.current.borrow().tls.clone()
            }
        };
        self.current.send_replace(Current { tls, status });
    }
}

fn verified(parsed: &Result<Tls, String>, name: &ServerName<'_>) -> Result<Tls, String> {
    let tls = parsed.clone()?;
    tls.verify(name)?;
    Ok(tls)
}
