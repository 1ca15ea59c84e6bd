//! The load generator over TLS, while all CAs and certificates are rotated.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivven_conformance::load::{Options, run};
use rivven_conformance::process::Node;
use rivven_conformance::tls::Tls;
use rivven_test_support::certificates::Ca;
use rivven_test_support::wait::eventually;

/// The name in the broker's certificate, independent of its address.
const NAME: &str = "broker.example";

/// Restarts the broker, because it reads its TLS files only at the start.
async fn restart(broker: &mut Node, acks: &Path) {
    broker.restart().await.unwrap();
    flows(acks).await;
}

async fn flows(acks: &Path) {
    let size = || std::fs::metadata(acks).map_or(0, |file| file.len());
    let before = size();
    eventually("records to flow", async || size() > before + 1000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_test_survives_a_rotation_of_certificates_and_cas() {
    let [first, second] = ["first", "second"].map(Ca::new);
    let mut broker = Node::new(env!("CARGO_BIN_EXE_test-broker"), "tls-0").unwrap();
    broker.speak_tls(&first);
    let [cert, key] = first.issue_files(&[NAME]);
    broker.set("RIVVEN_TLS_CERT", cert.display().to_string());
    broker.set("RIVVEN_TLS_KEY", key.display().to_string());
    broker.set("RIVVEN_TLS_VERIFY_CLIENT", "true");
    let named = [broker.address(), broker.api_address()].map(|address| (address, NAME.to_owned()));
    let mut tls = Tls::new(first.file()).showing(first.issue_files(&["client"]));
    tls.names = named.into();
    broker.tls = Some(tls);
    broker.start().await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let acks = directory.path().join("acks");
    let mut options = Options::new(vec![broker.address()], "rotated", 2);
    (options.duration, options.tls) = (Duration::from_mins(5), broker.tls.clone());
    options.acks_file = Some(acks.clone());
    let stop = Arc::clone(&options.stop);
    let load = tokio::spawn(async move { run(&options).await });
    flows(&acks).await;

    // Trust both CAs before any certificate of the new CA is used. Remove the old CA only when none of
    // its certificates is in use.
    std::fs::write(first.file(), first.pem() + &second.pem()).unwrap();
    restart(&mut broker, &acks).await;
    for name in [NAME, "client"] {
        second.issue(&[name]).write(first.folder(), name);
    }
    restart(&mut broker, &acks).await;
    std::fs::write(first.file(), second.pem()).unwrap();
    restart(&mut broker, &acks).await;

    stop.store(true, Ordering::Relaxed);
    let report = load.await.unwrap().unwrap();
    assert!(
        report.retries.retries > 0,
        "the load noticed nothing: {report:?}"
    );
    report.is_intact().unwrap();
}
