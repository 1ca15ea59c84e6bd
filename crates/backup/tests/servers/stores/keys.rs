//! Certificates and keys, generated for each test.

use std::process::Command;
use std::sync::LazyLock;

use rivven_test_support::certificates::{Ca, Secret};
use serde_json::json;

pub static AUTHORITY: LazyLock<Ca> = LazyLock::new(|| Ca::new("company"));

pub static GOOGLE_RSA: LazyLock<String> = LazyLock::new(|| {
    let output = Command::new("openssl")
        .args(["genpkey", "-algorithm", "RSA"])
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap()
});

pub fn server_certificate() -> Secret {
    AUTHORITY.issue(&["127.0.0.1"])
}

pub fn google_key_file() -> String {
    let key = json!({
        "type": "service_account", "private_key_id": "1", "private_key": *GOOGLE_RSA,
        "client_email": "backup@example.iam.gserviceaccount.com",
    });
    format!("{key:#}\n")
}
