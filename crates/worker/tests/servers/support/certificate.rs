//! A self-signed certificate for the servers of a test.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rivven_test_support::certificates::Secret;

use super::process::host;

pub(crate) struct Certificate(Secret);

impl Certificate {
    pub(crate) fn new() -> Self {
        Self::for_name(&host().to_string())
    }

    pub(crate) fn for_name(name: &str) -> Self {
        Self(Secret::self_signed(&[name]))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.certificate.clone()
    }

    /// Writes the certificate and the key.
    pub(crate) fn write(&self, directory: &Path) -> [PathBuf; 2] {
        self.0.write(directory, "server")
    }

    /// Adds TLS to a server. With `mutual`, clients must show the same certificate.
    pub(crate) async fn proxy(&self, server: SocketAddr, mutual: bool) -> SocketAddr {
        let client_ca = mutual.then_some(&*self.0.certificate);
        self.0.proxy(server, client_ca).await
    }
}
