//! Passwords and certificates.

use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rivven_broker_client::scram::ClientFirst;
use rivven_protocol::{Request, Response};
use rivven_test_support::certificates::Secret;
use rivven_test_support::wire::{consume, publish};
use rustls::version::TLS13;
use serde_json::json;

use crate::support::access::{PASSWORD, log_in, policy};
use crate::support::client::{Client, tcp, tls};
use crate::support::pod::{HOST, Pod};

#[allow(deprecated, reason = "clients still send it")]
fn plain(password: &str) -> [Request; 2] {
    [
        Request::Authenticate {
            username: "analytics".into(),
            password: password.into(),
            require_tls: false,
        },
        Request::SaslAuthenticate {
            mechanism: "PLAIN".into(),
            auth_bytes: format!("\0analytics\0{password}").into(),
        },
    ]
}

#[tokio::test]
async fn plain_works_only_with_tls() {
    let (open, secure) = (
        Pod::guarded(&policy()),
        Pod::guarded(&policy()).with_mutual_tls(),
    );
    let _running = (open.start_proxy().await, secure.start_with_orders().await);
    for (right, wrong) in plain(PASSWORD).iter().zip(&plain("wrong")) {
        open.stranger().await.fails(right, "needs TLS").await;
        let mut stream = secure.connect(1).await;
        stream.fails(wrong, "wrong user or password").await;
        stream
            .fails(&Request::ListTopics, "AUTHENTICATION_REQUIRED")
            .await;
        stream.ok(right).await;
        stream.fails(right, "already logged in").await;
        stream.ok(&consume("orders", 0, 0)).await;
    }
}

#[tokio::test]
async fn failures_slow_down_logins_and_reveal_no_names() {
    let pod = Pod::guarded(&policy());
    let (proxy, _broker) = pod.start().await;
    let mut stream = pod.stranger().await;
    for (user, password) in [("analytics", "mistyped"), ("mistyped", PASSWORD)] {
        assert_eq!(
            log_in(&mut stream, user, password).await.unwrap_err(),
            "wrong user or password"
        );
    }
    let started = Instant::now();
    log_in(&mut stream, "analytics", PASSWORD).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(200));
    assert!(!proxy.log().contains("mistyped") && !proxy.log().contains(PASSWORD));
    let metrics = pod.get("/metrics").await.1;
    for series in [
        "rivven_proxy_failed_logins_total 2",
        r#"{operation="ScramClientFinal",outcome="denied"} 2"#,
    ] {
        assert!(metrics.contains(series), "{series} is not in {metrics}");
    }
    let refusals = pod.refusals().await;
    let rows = refusals
        .iter()
        .map(|it| (it.user.as_deref(), it.right.as_str(), it.count));
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [(Some("analytics"), "Login", 1), (None, "Login", 1)]
    );

    let salt = async |user| {
        let first = ClientFirst::new(user).unwrap();
        let message = first.message().into();
        match pod
            .stranger()
            .await
            .ok(&Request::ScramClientFirst { message })
            .await
        {
            Response::ScramServerFirst { message } => first.challenge(&message).unwrap().salt,
            other => panic!("{other:?}"),
        }
    };
    let before = salt("nobody").await;
    drop(proxy);
    let _proxy = pod.start_proxy().await;
    assert!(before.len() == 16 && before == salt("nobody").await && before != salt("other").await);
}

#[tokio::test]
async fn clients_without_a_login_take_no_connection_from_users() {
    let pod = Pod {
        max_connections: 2,
        ..Pod::guarded(&policy())
    };
    let _running = pod.start().await;
    let (mut early, mut strangers) = (pod.as_user("analytics").await, Vec::new());
    for _ in 0..9 {
        let mut stream = pod.stranger().await;
        assert!(stream.ping().await);
        strangers.push(stream);
    }
    assert!(early.ping().await && pod.as_user("analytics").await.ping().await);
    assert!(!strangers[0].ping().await);
}

#[tokio::test]
async fn the_common_name_of_a_certificate_is_a_login() {
    let mut policy = policy();
    policy["certificates"] = true.into();
    policy["topics"]["orders"]["shop"] = json!(["Write"]);
    let pod = Pod::guarded(&policy).with_mutual_tls();
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
    pod.write("tls/clients.crt", &ca.pem());
    let connect = async |name: &str, host: &str| {
        let mut parameters = CertificateParams::new([host.to_owned()]).unwrap();
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let secret = Secret {
            certificate: parameters.signed_by(&key, &ca).unwrap().pem(),
            key: key.serialize_pem(),
            ca: None,
        };
        let connector = pod.ca.connector(Some(&secret), &TLS13);
        tls(&connector, tcp(1, pod.listen).await).await.unwrap()
    };
    let _running = pod.start_with_orders().await;
    let (write, read) = (publish("orders", 0, "x"), consume("orders", 0, 0));
    for (name, host) in [
        ("rivven:operator", "a.test"),
        ("*", "a.test"),
        ("a\nb", "a.test"),
        ("shop", HOST),
    ] {
        let mut stream = connect(name, host).await;
        stream.fails(&write, "AUTHENTICATION_REQUIRED").await;
        log_in(&mut stream, "order-service", PASSWORD)
            .await
            .unwrap();
        stream.ok(&write).await;
    }
    let mut stream = connect("shop", "a.test").await;
    stream.ok(&write).await;
    stream.fails(&read, "user shop may not Read").await;
    log_in(&mut stream, "analytics", PASSWORD).await.unwrap();
    stream.ok(&read).await;
    stream.fails(&write, "user analytics may not Write").await;

    // An entry without passwords gives a certificate its group, and nobody a login.
    let host = "billing.example.com";
    policy["users"][host] = json!({ "passwords": [], "groups": { host: ["Read"] } });
    policy["topics"]["orders"][host] = json!(["Read"]);
    pod.apply(&policy).await;
    let commit = |group: &str| Request::CommitOffset {
        consumer_group: group.to_owned(),
        topic: "orders".to_owned(),
        partition: 0,
        offset: 1,
    };
    let mut stream = connect(host, "a.test").await;
    stream.ok(&commit(host)).await;
    stream
        .fails(&commit("other"), "the group of its own name")
        .await;
    assert!(log_in(&mut stream, host, "").await.is_err());

    let mut stream = connect("shop", "a.test").await;
    stream.ok(&write).await;
    policy["certificates"] = false.into();
    pod.apply(&policy).await;
    stream.fails(&write, "AUTHENTICATION_REQUIRED").await;
}
