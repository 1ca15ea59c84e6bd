//! The forwarder.

use rivven_test_support::process::Signal;
use rivven_test_support::wire::publish;

use crate::support::access::{PASSWORD, assert_contains, policy};
use crate::support::client::{Client, tcp};
use crate::support::pod::{HOST, Pod};

#[tokio::test]
async fn it_adds_tls_and_the_current_password_and_outlasts_its_clients() {
    let pod = Pod::guarded(&policy()).with_mutual_tls();
    let _running = pod.start_with_orders().await;
    pod.client_ca
        .issue(&["client"])
        .write(pod.root.path(), "client");
    let broker = format!("--broker={}", pod.listen);
    let flags = [
        &broker,
        "--username=order-service",
        "--password-file=password",
        "--ca=tls/ca.crt",
        "--server-name",
        HOST,
        "--cert=client.crt",
        "--key=client.key",
    ];
    let (mut forwarder, address) = pod.start_forwarder(&flags).await;
    assert!(!tcp(1, address).await.ping().await);
    forwarder.logs("cannot read password").await;
    pod.write("password", "wrong");
    let mut client = rivven_client::Client::connect(&address.to_string())
        .await
        .unwrap();
    assert_contains(
        client.list_topics().await,
        "as order-service: wrong user or password",
    );
    drop(client);
    pod.write("password", &format!("{PASSWORD}\r\n\n"));
    let (mut open, record) = (tcp(1, address).await, publish("orders", 0, "x"));
    open.ok(&record).await;

    let trusted = pod.ca.pem();
    pod.write("tls/ca.crt", &pod.client_ca.pem());
    assert!(!tcp(1, address).await.ping().await);
    forwarder.logs("UnknownIssuer").await;
    pod.write("tls/ca.crt", &trusted);

    forwarder.signal(Signal::TERM);
    forwarder.logs("SIGTERM").await;
    tcp(1, address).await.ok(&record).await;
    open.ok(&record).await;
    drop(open);
    assert_eq!(forwarder.exit_code().await, Some(0));
}

#[tokio::test]
async fn its_log_names_the_limit_of_connections() {
    let mut pod = Pod {
        max_connections: 3,
        ..Pod::guarded(&policy())
    };
    let _running = pod.start_on_volume().await;
    let (forwarder, address) = pod.forward_as("order-service", &[]).await;
    let mut open = Vec::new();
    for _ in 0..pod.max_connections {
        let mut stream = tcp(1, address).await;
        assert!(stream.ping().await);
        open.push(stream);
    }
    let mut one_more = tcp(1, address).await;
    one_more.submit(&publish("orders", 0, "x")).await;
    forwarder.logs("holding a connection").await;
    let log = forwarder.log();
    assert!(
        log.contains("config.maxConnectionsPerIp") && !log.contains("TLS"),
        "{log}"
    );
    drop(open);
    one_more.answer().await;
}
