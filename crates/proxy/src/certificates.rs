//! Decides which certificate is in use: the mounted one if it is valid, or else the last valid one.

use std::time::Duration;

use anyhow::{Context, Result};
use chrono::Utc;
use rivven_contract::proxy::ProxyStatus;
use rustls::pki_types::ServerName;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::files::{Files, Paths};
use crate::tls::Tls;

#[derive(Clone)]
pub(crate) struct Current {
    pub(crate) tls: Tls,
    pub(crate) status: ProxyStatus,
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
        let parsed = Tls::parse(&mounted, &name);
        let saved = paths
            .saved()
            .and_then(|files| Tls::parse(&files, &name).ok());
        let tls = verified(&parsed, saved.as_ref(), &name).or_else(|error| {
            // Even if it has expired since, as without a restart: the broker's probes need the proxy.
            saved.with_context(|| {
                format!("{error}. There is no earlier certificate to use, so correct the Secret")
            })
        })?;
        let current = watch::Sender::new(Current {
            tls,
            status: ProxyStatus::default(),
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
                self.parsed = Tls::parse(&mounted, &self.name);
                self.mounted = mounted;
            }
            // Also without a change, because a certificate becomes valid and expires.
            self.evaluate();
        }
    }

    fn evaluate(&self) {
        let Current {
            tls: served,
            status,
        } = self.current.borrow().clone();
        let verified = verified(&self.parsed, Some(&served), &self.name);
        let (files, error) = (self.mounted.hash(), verified.as_ref().err().cloned());
        if files == status.files && error == status.error {
            return;
        }
        let tls = match verified {
            Ok(tls) => {
                info!(files, "using the mounted certificate");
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
                    "{error}. The last accepted certificate and CAs stay in use until the Secret is corrected"
                );
                served
            }
        };
        let status = ProxyStatus {
            files,
            error,
            expires: tls.certificate.expires(),
            defect: tls.certificate.defect(),
            ..ProxyStatus::default()
        };
        if let Some(defect) = &status.defect {
            warn!("{defect}. It is served, because there is no better certificate");
        }
        self.current.send_replace(Current { tls, status });
    }
}

/// Returns the mounted certificate if it may replace the `served` one at this moment.
fn verified(
    mounted: &Result<Tls, String>,
    served: Option<&Tls>,
    name: &ServerName<'_>,
) -> Result<Tls, String> {
    let (tls, name, now) = (mounted.clone()?, name.to_str(), Utc::now());
    let held_back = || {
        tls.certificate
            .held_back_by(&served?.certificate, &name, now)
    };
    let refusal = tls.certificate.problem_alone(&name, now).or_else(held_back);
    refusal.map_or(Ok(tls), Err)
}
