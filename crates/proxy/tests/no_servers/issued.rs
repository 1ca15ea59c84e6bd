//! Certificates as people have them: which are served, and what a refusal says.

use std::ops::Range;
use std::time::Duration;

use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa};
use rivven_broker_client::tls::Presented;
use rivven_test_support::certificates::{Ca, Secret};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use crate::support::client::tcp;
use crate::support::pod::{HOST, Pod, assert_serves, from_now};

fn server_only() -> Secret {
    Ca::new("ca").issue_server_only(&[HOST])
}

fn read(secret: &Secret, mutual: bool) -> Result<Presented, String> {
    let ca = secret.ca.as_deref().map(str::as_bytes);
    let (certificate, key) = (secret.certificate.as_bytes(), secret.key.as_bytes());
    Presented::read(certificate, key, ca, ca.filter(|_| mutual)).map(|(it, _)| it)
}

#[test]
fn each_refusal_names_its_cause_and_remedy() {
    let (root, now) = (Ca::new("root"), chrono::Utc::now());
    let middle = root.intermediate("middle");
    let own = middle.issue(&[HOST]).trusting(&root.pem());
    let chain = |parts: &[&str]| Secret {
        certificate: parts.concat(),
        ..own.clone()
    };
    let key = |key| Secret { key, ..own.clone() };
    let unknown_key = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n";
    for (secret, expected) in [
        (
            chain(&[own.certificate.trim(), &middle.pem()]),
            "without a line break",
        ),
        (
            chain(&[&middle.pem(), &own.certificate]),
            "wrong order: put",
        ),
        (
            chain(&[include_str!("../data/version-1.crt")]),
            "version 3: issue",
        ),
        (
            own.clone(),
            r#"add the CA "middle" to ca.crt or, if it is an intermediate"#,
        ),
        (
            Secret {
                ca: None,
                ..own.clone()
            },
            "ca.crt is missing",
        ),
        (
            own.clone().trusting(&Ca::new("middle").pem()),
            "has another key",
        ),
        (key(unknown_key.to_owned()), "unsupported type: use RSA"),
        (key(root.issue(&[HOST]).key), "not the key of tls.crt: use"),
        (
            root.issue_with(&[HOST], |it| {
                it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            }),
            "CA:FALSE",
        ),
        (
            root.issue_with(&[HOST], |it| it.subject_alt_names.clear()),
            "ignore the common name",
        ),
        (
            root.issue_with(&[HOST], |it| {
                it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            }),
            "usage serverAuth",
        ),
        (
            Ca::new("ca").issue(&["*.rivven-y-headless.ns.svc.corp.test", "rivven-y"]),
            "corp.test and 1 more",
        ),
    ] {
        let refusal = read(&secret, false).map_or_else(Some, |it| it.problem_alone(HOST, now));
        let refusal = refusal.unwrap_or_default();
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
    let p521 = include_str!("../data/p521.crt");
    let p521 = Presented::published(p521, p521, false).unwrap();
    let refusal = p521.problem(HOST, p521.expires().unwrap()).unwrap();
    assert!(
        refusal.contains("P-521") && refusal.len() < 200,
        "{refusal}"
    );
}

#[test]
fn only_without_mutual_tls_another_name_replaces_the_internal_one() {
    for (names, expected) in [
        (&["a.example.com", HOST][..], HOST),
        (
            &["*.example.com", "B.example.org", "a.example.org"],
            "b.example.org",
        ),
        (&["*.example.com"], "rivven.example.com"),
        (&["192.0.2.1"], "192.0.2.1"),
    ] {
        let secret = Ca::new("ca").issue(names);
        assert_eq!(read(&secret, false).unwrap().server_name(HOST), expected);
        assert_eq!(read(&secret, true).unwrap().server_name(HOST), HOST);
    }
}

#[test]
fn a_defect_holds_a_renewal_back_only_while_the_served_certificate_is_better() {
    let valid = |seconds: Range<i64>| Ca::new("ca").issue_valid(&[HOST], from_now(seconds));
    for (served, mutual, is_held_back) in [
        (valid(-60..600), true, true),
        (valid(-60..600), false, false),
        (valid(-90..-60), true, false),
        (server_only(), true, false),
    ] {
        let [served, renewal] = [served, server_only()].map(|it| read(&it, mutual).unwrap());
        let defect = renewal.held_back_by(&served, HOST, chrono::Utc::now());
        assert_eq!(defect.is_some(), is_held_back, "{defect:?}");
    }
}

#[tokio::test]
async fn a_certificate_without_client_auth_starts_but_replaces_no_better_one() {
    let pod = Pod::new();
    pod.mount(&server_only());
    let proxy = pod.start_proxy().await;
    assert_eq!(pod.error().await, None);
    assert!(
        pod.status().await["defect"]
            .to_string()
            .contains("clientAuth")
    );

    let good = pod.ca.issue_valid(&[HOST], 0..4_102_444_800);
    assert_eq!(pod.renew(&good).await, None);
    assert!(
        pod.renew(&server_only())
            .await
            .unwrap()
            .contains("clientAuth")
    );
    drop(proxy);
    let _proxy = pod.start_proxy().await;
    assert_serves(&pod, &good).await;
    let status = pod.status().await;
    assert_eq!(status["expires"], "2100-01-01T00:00:00Z");
    assert!(
        status["defect"].is_null() && status["publicNames"] == true,
        "{status}"
    );
}

#[tokio::test]
async fn the_forwarder_verifies_the_public_name_in_a_users_secret() {
    let pod = Pod {
        mutual: false,
        ..Pod::new()
    };
    pod.mount(&pod.ca.issue(&["*.example.com"]));
    let broker = TcpListener::bind(pod.broker).await.unwrap();
    let _proxy = pod.start_proxy().await;
    let (forwarder, address) = pod.forward_as("app", &[]).await;
    pod.write("app/ca.crt", &pod.ca.pem());
    let _refused = tcp(1, address).await;
    forwarder.logs("not valid for name").await;

    pod.write("app/server-name", "rivven.example.com");
    let _client = tcp(1, address).await;
    let login = async { broker.accept().await?.0.read_u32().await };
    let length = tokio::time::timeout(Duration::from_mins(1), login).await;
    assert!(length.unwrap().unwrap() > 0);
}
