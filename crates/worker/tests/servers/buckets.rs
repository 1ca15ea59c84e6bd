//! How the object sinks reach a bucket.

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

fn entry(provider: &str, group: &str, settings: &Value) -> Value {
    let config = json!({ "bucket": "lake", "prefix": "raw", "batch_size": 1, provider: settings });
    sink(provider, group, "t", &config)
}

fn s3(store: &Receiver) -> Value {
    json!({ "endpoint": store.url(), "access_key_id": "user", "secret_access_key": "s3cret" })
}

#[tokio::test]
async fn an_upload_asks_for_encryption_and_a_refusal_names_that_setting() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7"]).await;
    let store = Receiver::start(|_| (403, "<Code>AccessDenied</Code>".to_owned())).await;
    let mut settings = s3(&store);
    settings["server_side_encryption"] = json!("aws:kms");
    settings["kms_key_id"] = json!("alias/lake");
    let worker = Worker::sink(&broker, &entry("s3", "g", &settings));
    worker
        .assert_error("out", "unhealthy", "s3.server_side_encryption")
        .await;
    store.answer(accept);
    broker.drained("g", "t").await;
    let headers = store.accepted()[0].headers().clone();
    assert_eq!(headers["x-amz-server-side-encryption"], "aws:kms");
    assert_eq!(
        headers["x-amz-server-side-encryption-aws-kms-key-id"],
        "alias/lake"
    );
}

#[tokio::test]
async fn s3_upload_works_with_object_lock_in_another_region() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7"]).await;
    let store = Receiver::start(|_| {
        let error = "<Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region>";
        (400, error.to_owned())
    })
    .await;
    let worker = Worker::sink(&broker, &entry("s3", "g", &s3(&store)));
    let remedy = "the bucket is in eu-west-1 (400 Bad Request): set s3.region";
    worker.assert_error("out", "unhealthy", remedy).await;
    store.answer(accept);
    broker.drained("g", "t").await;
    let headers = store.accepted()[0].headers().clone();
    let signature = headers["authorization"].to_str().unwrap();
    assert!(signature.contains("/eu-west-1/s3/"), "{signature}");
    assert!(headers.contains_key("content-md5"), "{headers:?}");
}

#[tokio::test]
async fn an_object_is_written_to_its_bucket_whatever_the_form_of_the_endpoint() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7"]).await;
    let store = Receiver::start(accept).await;
    let mut virtual_hosted = s3(&store);
    virtual_hosted["force_path_style"] = json!(false);
    let endpoint = format!("{}/shop/", store.url());
    let with_slash = json!({ "account": "shop", "sas_token": "sig=1", "endpoint": endpoint });
    for (provider, settings, folder) in [
        ("s3", virtual_hosted, "/lake/raw/t/"),
        ("azure", with_slash, "/shop/lake/raw/t/"),
    ] {
        let _worker = Worker::sink(&broker, &entry(provider, provider, &settings));
        broker.drained(provider, "t").await;
        let upload = store.accepted().pop().unwrap();
        assert!(upload.uri().path().starts_with(folder), "{upload:?}");
    }
}

#[tokio::test]
async fn the_error_names_a_setting_that_is_invalid_in_a_request() {
    let (broker, store) = (Broker::start().await, Receiver::start(accept).await);
    for (name, value) in [
        ("access_key_id", "two\nlines".to_owned()),
        ("server_side_encryption", "kms".to_owned()),
        ("kms_key_id", "without-encryption".to_owned()),
        ("endpoint", format!("{}/a b", store.url())),
    ] {
        let mut settings = s3(&store);
        settings[name] = json!(value);
        let worker = Worker::sink(&broker, &entry("s3", "g", &settings));
        worker
            .assert_error("out", "failed", &format!("s3.{name} is invalid"))
            .await;
    }
}

#[tokio::test]
async fn an_encoded_secret_in_a_server_error_is_redacted() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7"]).await;
    // Only the code of a store's error is shown, so this one is the secret in Base64.
    let store = Receiver::start(|_| (403, "<Code>czNjcmV0</Code>".to_owned())).await;
    let worker = Worker::sink(&broker, &entry("s3", "g", &s3(&store)));
    worker
        .assert_error("out", "unhealthy", "403 Forbidden, [redacted]")
        .await;
}
