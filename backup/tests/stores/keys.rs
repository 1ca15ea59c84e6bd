//! Certificates and keys, generated for each test.

use std::process::Command;
use std::sync::{Arc, LazyLock};

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
};
use rustls::ServerConfig;
use serde_json::json;
use tokio_rustls::TlsAcceptor;

pub static AUTHORITY: LazyLock<CertifiedIssuer<'static, KeyPair>> =
    LazyLock::new(|| authority("company"));

pub static GOOGLE_RSA: LazyLock<String> = LazyLock::new(|| {
    let output = Command::new("openssl")
        .args(["genpkey", "-algorithm", "RSA"])
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap()
});

pub fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

pub fn server_certificate() -> (Certificate, KeyPair) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.use_authority_key_identifier_extension = true;
    (params.signed_by(&key, &AUTHORITY).unwrap(), key)
}

pub fn acceptor() -> TlsAcceptor {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let (certificate, key) = server_certificate();
    let key = key.serialize_der().try_into().unwrap();
    let config = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key);
    Arc::new(config.unwrap()).into()
}

pub fn google_key_file() -> String {
    let key = json!({
        "type": "service_account", "private_key_id": "1", "private_key": *GOOGLE_RSA,
        "client_email": "backup@example.iam.gserviceaccount.com",
    });
    format!("{key:#}\n")
}
