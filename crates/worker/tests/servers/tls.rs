//! TLS to the broker and to HTTP servers. The tests of the databases cover theirs.

use serde_json::json;

use crate::support::broker::Broker;
use crate::support::certificate::Certificate;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

#[tokio::test]
async fn connectors_use_mutual_tls_with_the_broker_and_http_servers() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["1"]).await;
    let (certificate, directory) = (Certificate::new(), tempfile::TempDir::new().unwrap());
    let [cert, key] = certificate.write(directory.path());
    let receiver = Receiver::start(accept).await;
    let url = format!(
        "https://{}",
        certificate.proxy(receiver.address, false).await
    );
    let s3 = json!({
        "bucket": "lake", "batch_size": 1, "ca_cert": certificate.pem(),
        "s3": { "endpoint": url, "access_key_id": "id", "secret_access_key": "key" },
    });
    let mut config = json!({
        "broker": {
            "bootstrap_servers": [certificate.proxy(broker.address, true).await],
            "tls": { "enabled": true, "ca_path": cert, "cert_path": cert, "key_path": key },
        },
        "sinks": {
            "trusting": sink("http", "a", "t", &json!({ "url": url, "tls": { "ca_cert_path": cert } })),
            "wary": sink("http", "b", "t", &json!({ "url": url })),
            "s3": sink("s3", "c", "t", &s3),
        },
    });
    let worker = Worker::start(&broker, config.clone());
    worker.processed("trusting", 1).await;
    worker.processed("s3", 1).await;
    worker
        .assert_error("wary", "unhealthy", "certificate")
        .await;
    assert_eq!(receiver.bodies().len(), 2);

    config["broker"]["tls"]["server_name"] = json!("another.example");
    let misnamed = Worker::start(&broker, config.clone());
    for text in ["TLS with the broker", "not valid for name"] {
        misnamed.assert_error("trusting", "unhealthy", text).await;
    }

    let joined = std::fs::read_to_string(&key).unwrap().replace('\n', " ");
    std::fs::write(&key, joined).unwrap();
    let malformed = Worker::start(&broker, config.clone());
    malformed
        .assert_error(
            "trusting",
            "unhealthy",
            "the client key has lost its line breaks",
        )
        .await;

    config["broker"]["tls"]["enabled"] = json!(false);
    Worker::start(&broker, config)
        .assert_error("trusting", "unhealthy", "spec.tls")
        .await;
}
