//! Finds, starts and waits for programs.

pub(crate) use rivven_test_support::process::*;
pub(crate) use rivven_test_support::wait::until;

pub(crate) fn client() -> reqwest::Client {
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .build()
        .unwrap()
}
