//! The sinks `s3`, `gcs` and `azure`.

use rivven_protocol::{BatchRecord, Request};
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::lake::Lake;
use crate::support::minio::Minio;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

#[tokio::test]
async fn every_format_gives_readable_objects_despite_a_store_outage() {
    let broker = Broker::start().await;
    let mut minio = Minio::start().await;
    broker
        .publish("t", 0, [&b"{\n\"a\": 1}"[..], b"\xff"])
        .await;
    let mut sinks = json!({});
    for format in ["jsonl", "parquet"] {
        for compression in ["none", "gzip", "zstd"] {
            let name = format!("{format}-{compression}");
            sinks[&name] = minio.sink(&name, "t");
            let config = &mut sinks[&name]["config"];
            config["format"] = json!(format);
            config["compression"] = json!(compression);
        }
    }
    minio.process.kill();
    let worker = Worker::start(&broker, json!({ "sinks": sinks }));
    worker
        .assert_error("jsonl-none", "unhealthy", "cannot upload")
        .await;
    assert_eq!(broker.committed("jsonl-none", "t", 0).await, Some(0));
    minio.process.restart();
    for name in sinks.as_object().unwrap().keys() {
        broker.drained(name, "t").await;
    }

    let time = broker.records("t").await[1].timestamp;
    assert_eq!(
        minio.names().await[0],
        format!("jsonl-gzip/t/0-{:020}-{:020}-{time}.jsonl.gz", 0, 1)
    );
    let fields = r#"topic, "offset", value::JSON->>'a', value_base64"#;
    let rows = minio
        .query(&format!(
            "SELECT *, count(*) FROM (SELECT {fields} FROM read_ndjson('jsonl-*/t/*')
        UNION ALL SELECT {fields} FROM read_parquet('parquet-*/t/*')) GROUP BY ALL ORDER BY 2"
        ))
        .await;
    assert_eq!(
        rows,
        [
            json!(["t", 0, "1", null, 6]),
            json!(["t", 1, null, "/w==", 6])
        ]
    );
    let codecs = minio
        .query("SELECT DISTINCT compression FROM parquet_metadata('parquet-zstd/t/*')")
        .await;
    assert_eq!(codecs, [json!(["ZSTD"])]);
}

#[tokio::test]
async fn client_settings_come_from_the_environment_only_with_use_environment() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7"]).await;
    let key = json!({ "disable_oauth": true, "client_email": "", "private_key": "", "private_key_id": "" }).to_string();
    // With these credentials, no client asks a metadata service.
    let variables = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "private"),
        ("AWS_USER_AGENT", "s3"),
        ("GOOGLE_SERVICE_ACCOUNT_KEY", &key),
        ("GOOGLE_USER_AGENT", "gcs"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "shop"),
        ("AZURE_STORAGE_SAS_KEY", "?sv=1&sig=private"),
        ("AZURE_USER_AGENT", "azure"),
    ];
    let from_environment =
        ["s3", "gcs", "azure"].map(|provider| (provider, json!({ "use_environment": true })));
    let with_key = (
        "s3",
        json!({ "access_key_id": "id", "secret_access_key": "private" }),
    );
    for (n, (provider, mut login)) in from_environment.into_iter().chain([with_key]).enumerate() {
        let (store, group) = (Receiver::start(accept).await, format!("g{n}"));
        login["endpoint"] = json!(store.url());
        let config = json!({ "bucket": "lake", "batch_size": 1, provider: login });
        let config = json!({ "sinks": { "out": sink(provider, &group, "t", &config) } });
        let _worker = Worker::with_environment(&broker, config, &variables);
        broker.drained(&group, "t").await;
        let is_applied = store.accepted()[0].headers()["user-agent"] == provider;
        assert_eq!(
            is_applied,
            login["use_environment"] == true,
            "{provider}: {login}"
        );
    }
}

#[tokio::test]
async fn gcs_and_azure_upload_to_a_stand_in() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7"]).await;
    let time =
        chrono::DateTime::from_timestamp_millis(broker.records("t").await[0].timestamp).unwrap();
    let key = json!({ "disable_oauth": true, "client_email": "", "private_key": "", "private_key_id": "" });
    for (provider, mut login) in [
        ("gcs", json!({ "service_account_key": key.to_string() })),
        (
            "azure",
            json!({ "account": "shop", "sas_token": "?sv=1&sig=private" }),
        ),
    ] {
        let store = Receiver::start(|_| (403, String::new())).await;
        login["endpoint"] = json!(store.url());
        let config = json!({
            "bucket": "lake", "prefix": "a b?/", "partitioning": "hour", "batch_size": 1, provider: login,
        });
        let worker = Worker::sink(&broker, &sink(provider, provider, "t", &config));
        worker.assert_error("out", "unhealthy", "403").await;
        store.answer(accept);
        broker.drained(provider, "t").await;
        let upload = &store.accepted()[0];
        let path = upload
            .uri()
            .path()
            .replace("%2F", "/")
            .replace("%2D", "-")
            .replace("%3D", "=");
        let directory = format!("/lake/a%20b%3F/t/{}/0-", time.format("date=%F/hour=%H"));
        assert!(path.starts_with(&directory), "{path}");
        assert!(upload.body().ends_with("\"value\":7}\n"));
        assert!(!worker.process.log().contains("private"));
    }
}

#[tokio::test]
async fn objects_stay_readable_and_in_place_with_odd_records_and_placeholders() {
    let broker = Broker::start().await;
    let lake = Lake::start().await;
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let readable = [
        r#"{"a":{"b":"\ud83d\ude00\\ud83d"},"b":"\"[:"}"#,
        &nested(120),
    ];
    let unreadable = [
        r#""\ud83d""#,
        r#"{"\udc00":1}"#,
        r#"{"a":1,"\u0061":2}"#,
        &nested(200),
    ];
    let values = readable.iter().chain(&unreadable);
    broker
        .publish("t", 0, values.map(ToString::to_string).collect::<Vec<_>>())
        .await;
    let record = BatchRecord {
        key: Some(vec![0; 3 << 20].into()),
        value: "1".into(),
    };
    let request = Request::PublishBatch {
        topic: "t".into(),
        partition: Some(0),
        records: vec![record],
        leader_epoch: None,
    };
    broker.request(request).await;

    let mut sinks = json!({});
    for (name, layout, format, prefix) in [
        ("out", "records", "jsonl", "out"),
        ("literal", "records", "jsonl", "{topic}"),
        ("placeholder", "tables", "parquet", "{topic}"),
        ("pattern", "tables", "parquet", "a*"),
        ("format", "tables", "jsonl", ""),
    ] {
        sinks[name] = lake.minio.sink(name, "t");
        let config = &mut sinks[name]["config"];
        (config["layout"], config["format"]) = (json!(layout), json!(format));
        config["prefix"] = json!(prefix);
    }
    let worker = Worker::start(&broker, json!({ "sinks": sinks }));
    for (name, text) in [
        ("placeholder", "prefix has a placeholder"),
        ("pattern", "as a pattern"),
        ("format", "only Parquet"),
    ] {
        worker.assert_error(name, "failed", text).await;
    }
    broker.drained("out", "t").await;
    broker.drained("literal", "t").await;
    let warns = |report: &Value| {
        report["last_error"]
            .to_string()
            .contains("which is not replaced")
    };
    worker.reports("literal", warns).await;

    let query = r#"SELECT decode(from_base64(value_base64)), octet_length(from_base64(key_base64))
        FROM read_ndjson('out/t/*') ORDER BY "offset""#;
    let mut expected = vec![json!([null, null]); readable.len()];
    expected.extend(unreadable.map(|text| json!([text, null])));
    expected.push(json!([null, 3 << 20]));
    let literal = "SELECT count(*) FROM read_ndjson('?topic?/t/*')";
    let checks = [
        (query.into(), expected.into()),
        (literal.into(), json!([[7]])),
    ];
    lake.assert(&checks).await;
}
