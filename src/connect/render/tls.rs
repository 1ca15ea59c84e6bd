//! The files and the server name with which workers reach brokers that serve TLS.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Volume;

use crate::api::TlsSpec;
use crate::k8s::volume;
use crate::names;

#[derive(Default)]
pub struct WorkerTls {
    /// The files that a worker has, of `ca.crt`, `tls.crt` and `tls.key`.
    pub files: BTreeSet<String>,
    pub secret: Option<String>,
    /// Workers trust the copy of the brokers' CA in their ConfigMap, and not the Secret's.
    pub copies_ca: bool,
    /// The name to verify instead of the host of the address.
    pub server_name: Option<String>,
}

impl WorkerTls {
    /// Returns what follows from the spec alone, without the content of a Secret that it names.
    pub(crate) fn of(connect: &str, tls: &TlsSpec) -> Option<Self> {
        let issued = tls.issuer_ref.as_ref();
        tls.enabled.then(|| match &tls.cert_secret_name {
            Some(secret) => Self {
                secret: Some(secret.clone()),
                ..Self::default()
            },
            None => {
                Self::with_broker_ca(issued.map(|_| names::connect_certificate_secret(connect)))
            }
        })
    }

    /// `secret` has the client certificate, if there is one.
    pub(crate) fn with_broker_ca(secret: Option<String>) -> Self {
        let identity = secret.iter().flat_map(|_| ["tls.crt", "tls.key"]);
        Self {
            files: identity.chain(["ca.crt"]).map(str::to_owned).collect(),
            secret,
            copies_ca: true,
            server_name: None,
        }
    }

    pub(super) fn volume(&self, connect: &str) -> Volume {
        match self.secret.as_deref() {
            Some(secret) if !self.copies_ca => volume::secret("tls", secret, None),
            secret => volume::client_tls(&names::connect_config(connect), secret),
        }
    }
}
