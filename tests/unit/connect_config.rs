//! A worker's configuration: each connector is translated to the worker's keys, and any text in a spec
//! or a Secret arrives unchanged.

use std::cell::Cell;
use std::collections::BTreeMap;

use crate::extend;
use crate::generate::{connect_spec, few, runner};
use proptest::prelude::*;
use rivven_fsm::connect::{Connector, Role};
use rivven_fsm::status::{Cause, Reason};
use rivven_operator::api::RivvenConnectSpec;
use rivven_operator::api::connectors::{SinkConnector, SourceConnector};
use rivven_operator::connect::render::checks;
use rivven_operator::connect::render::text::{Node, file};
use rivven_operator::connect::render::translate::{
    self, RELEASED_IMAGE, SecretData, Translated, variable,
};
use rivven_test_support::seed::sample;
use serde_json::{Value, json};

/// The worker's substitution before it parses its file: `${NAME}` and `${NAME:-default}` are replaced
/// from the environment, unescaped and once. An unset variable becomes the default or empty.
fn substituted(text: &str, environment: &BTreeMap<String, String>) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some(at) = rest.find("${") {
        out.push_str(&rest[..at]);
        let inner = &rest[at + 2..];
        let end = inner
            .find(|c: char| !(c.is_ascii_alphanumeric() || c == '_'))
            .unwrap_or(inner.len());
        let (name, tail) = inner.split_at(end);
        let named = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        let default = tail
            .strip_prefix(":-")
            .and_then(|tail| tail.split_once('}'));
        match (named, tail.strip_prefix('}'), default) {
            (true, Some(after), _) => {
                out.push_str(environment.get(name).map_or("", String::as_str));
                rest = after;
            }
            (true, None, Some((default, after))) => {
                out.push_str(environment.get(name).map_or(default, String::as_str));
                rest = after;
            }
            _ => {
                out.push_str("${");
                rest = inner;
            }
        }
    }
    out.push_str(rest);
    out
}

/// Parses a file as the worker does.
fn read(text: &str, environment: &BTreeMap<String, String>) -> Value {
    serde_saphyr::from_str(&substituted(text, environment))
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Text with the characters that are special to quoting, substitution and YAML.
fn odd() -> BoxedStrategy<String> {
    let piece = prop_oneof![
        any::<String>(),
        any::<char>().prop_map(String::from),
        proptest::sample::select(vec![
            "\"", "'", "\\", "\n", "\r\n", "\t", "$", "${HOME}", "${X:-y}", "$(X)", "$$", ": ",
            "# ", "- ", "{", "}", "[", "%", "&a", "*a", "!!int", "null", "~", "yes", "0x1f", "1e9",
            "\u{85}", "\u{2028}", "\u{feff}", "\0", "\u{7f}", "ä", "😀", " ", "|", ">", "---",
            "...",
        ])
        .prop_map(str::to_owned),
    ];
    proptest::collection::vec(piece, 0..6)
        .prop_map(|pieces| pieces.concat())
        .boxed()
}

fn json_value() -> BoxedStrategy<Value> {
    let leaf = prop_oneof![
        odd().prop_map(Value::String),
        any::<i64>().prop_map(|number| json!(number)),
        any::<bool>().prop_map(|flag| json!(flag)),
        Just(Value::Null),
        (-1e9..1e9_f64).prop_map(|number| json!(number)),
    ];
    leaf.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            proptest::collection::btree_map(odd(), inner, 0..4).prop_map(|map| json!(map)),
        ]
    })
    .boxed()
}

#[test]
fn any_spec_value_reaches_the_worker_unchanged() {
    let environment = BTreeMap::from([
        ("HOME".to_owned(), "/root".to_owned()),
        ("X".to_owned(), "\"".to_owned()),
    ]);
    runner(sample(4000))
        .run(&json_value(), |value| {
            let text = file(&Node::from(json!({ "config": value })));
            prop_assert_eq!(&read(&text, &environment)["config"], &value);
            prop_assert!(text.is_ascii());
            Ok(())
        })
        .unwrap();
    println!("values through the worker's file: 4000");
}

#[test]
fn any_secret_value_reaches_the_worker_unchanged() {
    let secret = proptest::collection::btree_map("[a-zA-Z0-9_-]{1,20}", odd(), 0..5);
    runner(sample(3000))
        .run(&secret, |secret| {
            let source = source(json!({ "connector": "kafka" }));
            let data: SecretData = secret
                .iter()
                .map(|(key, value)| (key.clone(), value.clone().into_bytes()))
                .collect();
            let numbers = ["port", "server_id"];
            prop_assume!(!secret.keys().any(|key| numbers.contains(&key.as_str())));
            let translated = translate::source(&source, RELEASED_IMAGE, Some(&data)).unwrap();
            let text = file(&translated.entry);
            let config = &read(&text, &translated.variables)["config"];
            prop_assert_eq!(config, &json!(secret));
            for (key, value) in secret.iter().filter(|(_, value)| value.len() > 12) {
                prop_assert!(
                    !text.contains(value.as_str()),
                    "the value of {} is in the file",
                    key
                );
            }
            Ok(())
        })
        .unwrap();
    println!("secrets through the worker's environment: 3000");
}

#[test]
fn distinct_secret_keys_get_distinct_environment_variables() {
    let names = "[a-zA-Z0-9._-]{1,6}";
    let pair = (any::<bool>(), names, names);
    runner(sample(5000))
        .run(&(pair, pair), |(one, other)| {
            let of = |(sink, name, key): &(bool, String, String)| {
                variable(
                    &id(if *sink { Role::Sink } else { Role::Source }, name),
                    key,
                )
            };
            prop_assert_eq!(
                one == other,
                of(&one) == of(&other),
                "{:?} {:?}",
                one,
                other
            );
            let name = of(&one);
            prop_assert!(
                name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_'),
                "{}",
                name
            );
            Ok(())
        })
        .unwrap();
    assert_ne!(
        variable(&id(Role::Source, "a_KEY_b"), "c"),
        variable(&id(Role::Source, "a"), "b_KEY_c")
    );
}

pub(crate) fn id(role: Role, name: &str) -> Connector {
    Connector {
        role,
        name: name.to_owned(),
    }
}

#[allow(
    clippy::needless_pass_by_value,
    reason = "it is made where it is passed"
)]
pub(crate) fn source(fields: Value) -> SourceConnector {
    let mut whole = json!({ "name": "s", "connector": "datagen", "topic": "t" });
    extend(&mut whole, &fields);
    serde_json::from_value(whole).unwrap()
}

#[allow(
    clippy::needless_pass_by_value,
    reason = "it is made where it is passed"
)]
fn sink(fields: Value) -> SinkConnector {
    let mut whole =
        json!({ "name": "s", "connector": "stdout", "topics": ["t"], "consumerGroup": "g" });
    extend(&mut whole, &fields);
    serde_json::from_value(whole).unwrap()
}

pub(crate) fn secret(pairs: &[(&str, &str)]) -> SecretData {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec()))
        .collect()
}

fn of_source(fields: Value, data: Option<&SecretData>) -> Result<Value, Cause> {
    let translated = translate::source(&source(fields), RELEASED_IMAGE, data)?;
    Ok(read(&file(&translated.entry), &translated.variables))
}

fn of_sink(fields: Value, data: Option<&SecretData>) -> Result<Value, Cause> {
    let read_topics = ["a".to_owned(), "b".to_owned()];
    let translated = translate::sink(&sink(fields), RELEASED_IMAGE, &read_topics, data)?;
    Ok(read(&file(&translated.entry), &translated.variables))
}

#[test]
fn each_connector_is_translated_to_worker_configuration_keys() {
    let login = secret(&[
        ("host", "db"),
        ("port", "5433"),
        ("database", "shop"),
        ("user", "cdc"),
        ("password", "p\"$\\\n:${HOME}"),
    ]);
    let reported = of_source(
        json!({
            "connector": "postgres-cdc", "topicRouting": "cdc.{schema}.{table}",
            "topicConfig": { "partitions": 6, "replicationFactor": 2 },
            "tables": [{ "schema": "public", "table": "orders" }, { "table": "customers" }],
            "postgresCdc": { "slotName": "slot", "publication": "pub", "snapshotMode": "initial", "decodingPlugin": "pgoutput" },
            "config": { "tls": { "mode": "require" }, "auto_create_slot": false },
        }),
        Some(&login),
    );
    assert_eq!(
        reported.unwrap(),
        json!({
            "connector": "postgres-cdc", "topic": "t", "topic_config": { "partitions": 6, "replication_factor": 2 },
            "config": {
                "host": "db", "port": 5433, "database": "shop", "user": "cdc", "password": "p\"$\\\n:${HOME}",
                "slot_name": "slot", "publication_name": "pub", "snapshot": { "mode": "initial" },
                "tables": ["public.orders", "customers"], "topic_routing": "cdc.{schema}.{table}",
                "tls": { "mode": "require" }, "auto_create_slot": false,
            },
        })
    );
    let reported = of_source(
        json!({ "connector": "mysql-cdc", "mysqlCdc": { "serverId": 7, "tables": [{ "schema": "shop", "table": "orders" }] } }),
        Some(&secret(&[
            ("host", "db"),
            ("user", "cdc"),
            ("password", "p"),
        ])),
    );
    assert_eq!(
        reported.unwrap()["config"]["include_tables"],
        json!(["shop.orders", "x.shop.orders"])
    );
    let reported = of_source(
        json!({ "connector": "http", "http": { "url": "http://x/", "pollIntervalMs": 500 } }),
        None,
    );
    assert_eq!(
        reported.unwrap()["config"],
        json!({ "url": "http://x/", "poll_interval_ms": 500 })
    );
    let reported = of_source(
        json!({ "datagen": { "pattern": "orders", "eventsPerSecond": 5 }, "config": { "events_per_second": 9 } }),
        None,
    );
    assert_eq!(
        reported.unwrap()["config"],
        json!({ "pattern": "orders", "events_per_second": 9 }),
        "what is free wins"
    );

    let reported = of_sink(
        json!({ "rateLimit": { "eventsPerSecond": 10, "burstCapacity": 3 }, "startOffset": "earliest" }),
        None,
    );
    assert_eq!(
        reported.unwrap(),
        json!({
            "connector": "stdout", "topics": ["a", "b"], "consumer_group": "g", "start_offset": "earliest",
            "offset_commit_interval": 1, "rate_limit": { "events_per_second": 10, "burst_capacity": 3 },
            "config": { "color": false },
        })
    );
    let hook = json!({ "connector": "http", "httpSink": { "url": "http://x/", "method": "put", "headers": { "a": "${B}" }, "batchSize": 3 } });
    let reported = of_sink(
        hook,
        Some(&secret(&[("auth.type", "bearer"), ("auth.token", "t")])),
    )
    .unwrap();
    assert_eq!(reported["connector"], "http-webhook");
    let auth = json!({ "type": "bearer", "token": "t" });
    assert_eq!(
        reported["config"],
        json!({ "url": "http://x/", "method": "PUT", "headers": { "a": "${B}" }, "batch_size": 3, "auth": auth })
    );
    let s3 = json!({ "connector": "s3", "s3": { "bucket": "lake", "region": "eu", "format": "parquet", "prefix": "p" } });
    let reported = of_sink(
        s3,
        Some(&secret(&[
            ("access_key_id", "k"),
            ("secret_access_key", "s"),
        ])),
    )
    .unwrap();
    let store = json!({ "region": "eu", "access_key_id": "k", "secret_access_key": "s" });
    assert_eq!(
        reported["config"],
        json!({ "bucket": "lake", "format": "parquet", "prefix": "p", "s3": store })
    );
}

#[test]
fn unsupported_connector_settings_are_refused_by_name() {
    use Reason::ConnectorRefused;
    let login = secret(&[
        ("host", "db"),
        ("database", "shop"),
        ("user", "cdc"),
        ("password", "p"),
    ]);
    let pg = |fields: Value| {
        let mut whole = json!({ "connector": "postgres-cdc" });
        extend(&mut whole, &fields);
        of_source(whole, Some(&login))
    };
    let table = |mut fields: Value| {
        fields["table"] = json!("x");
        pg(json!({ "tables": [fields] }))
    };
    for (outcome, reason, named) in [
        (
            of_source(json!({ "connector": "my-plugin" }), None),
            ConnectorRefused,
            "my-plugin",
        ),
        (
            of_sink(
                json!({ "connector": "elasticsearch", "elasticsearch": { "urls": ["u"], "index": "i" } }),
                None,
            ),
            ConnectorRefused,
            "elasticsearch",
        ),
        (
            table(json!({ "columnMasks": { "email": "*" } })),
            ConnectorRefused,
            "columnMasks",
        ),
        (
            table(json!({ "columns": ["id"] })),
            ConnectorRefused,
            "columns",
        ),
        (
            table(json!({ "topic": "x" })),
            ConnectorRefused,
            "topic of a table",
        ),
        (
            pg(json!({ "postgresCdc": { "decodingPlugin": "wal2json" } })),
            ConnectorRefused,
            "pgoutput",
        ),
        (
            pg(json!({ "topicRouting": "{team}" })),
            ConnectorRefused,
            "placeholder",
        ),
        (
            pg(json!({ "topicRouting": "{table" })),
            ConnectorRefused,
            "brace",
        ),
        (
            pg(json!({ "config": { "port": "x" } })),
            ConnectorRefused,
            "config.port",
        ),
        (
            pg(json!({ "config": { "slot_name": "" } })),
            ConnectorRefused,
            "config.slot_name",
        ),
        (
            of_source(json!({ "connector": "postgres-cdc" }), None),
            ConnectorRefused,
            "host, database, user, password",
        ),
        (
            of_source(
                json!({ "connector": "postgres-cdc" }),
                Some(&secret(&[("port", "x")])),
            ),
            ConnectorRefused,
            "port is not a number",
        ),
        (
            of_source(
                json!({ "connector": "postgres-cdc" }),
                Some(&secret(&[("port", "5432\n")])),
            ),
            ConnectorRefused,
            "remove the line break",
        ),
        (
            of_source(json!({ "topicRouting": "{table}" }), None),
            ConnectorRefused,
            "topicRouting",
        ),
        (
            of_source(json!({ "tables": [{ "table": "x" }] }), None),
            ConnectorRefused,
            "tables",
        ),
        (
            of_source(json!({ "connector": "http" }), None),
            ConnectorRefused,
            "url",
        ),
        (
            of_sink(json!({ "connector": "http" }), None),
            ConnectorRefused,
            "url",
        ),
        (
            of_sink(json!({ "startOffset": "timestamp" }), None),
            ConnectorRefused,
            "startTime",
        ),
        (
            of_sink(
                json!({ "connector": "s3", "s3": { "bucket": "abc", "compression": "zstd" } }),
                None,
            ),
            ConnectorRefused,
            "s3.compression",
        ),
    ] {
        let refusal = outcome.expect_err(named);
        assert_eq!(refusal.reason, reason, "{refusal:?}");
        assert!(refusal.message.contains(named), "{named}: {refusal:?}");
    }
    let bytes = SecretData::from([("a".to_owned(), vec![0xff])]);
    assert!(
        of_source(json!({}), Some(&bytes))
            .unwrap_err()
            .message
            .contains("not text")
    );
    // Another image may have connectors of its own.
    let own =
        source(json!({ "connector": "my-plugin", "config": { "nested": { "option": true } } }));
    assert!(translate::source(&own, "registry.example/connect:1", None).is_ok());
    assert!(translate::source(&own, &format!("{RELEASED_IMAGE}@sha256:0"), None).is_err());
}

#[test]
fn sources_that_the_released_worker_crashes_on_or_ignores_are_refused() {
    let check = |connector: &str, image: &str, version: &str| {
        checks::check_source(&source(json!({ "connector": connector })), image, version)
    };
    let tagged = |tag: &str| format!("{RELEASED_IMAGE}:{tag}");
    for (image, version) in [
        (RELEASED_IMAGE, "0.0.22"),
        (RELEASED_IMAGE, "latest"),
        (&tagged("0.0.21"), "9.0.0"),
        (&tagged("main"), "latest"),
    ] {
        let refusal = check("postgres-cdc", image, version).unwrap_err();
        assert_eq!(refusal.reason, Reason::ConnectorRefused);
        assert!(check("mysql-cdc", image, version).is_ok());
    }
    let silent = [
        ("tables", json!({ "tables": [{ "table": "orders" }] })),
        (
            "tables",
            json!({ "mysqlCdc": { "tables": [{ "table": "orders" }] } }),
        ),
        (
            "tables",
            json!({ "config": { "include_tables": ["shop.orders"] } }),
        ),
        ("topicRouting", json!({ "topicRouting": "{table}" })),
        (
            "snapshotMode",
            json!({ "mysqlCdc": { "snapshotMode": "initial" } }),
        ),
    ];
    let mysql = |fields: &Value, image: &str, version: &str| {
        let mut whole = source(fields.clone());
        whole.connector = "mysql-cdc".to_owned();
        checks::check_source(&whole, image, version)
    };
    for (named, fields) in &silent {
        let refusal = mysql(fields, RELEASED_IMAGE, "0.0.22").unwrap_err();
        assert!(refusal.message.contains(named), "{refusal:?}");
    }
    for (image, version) in [
        (RELEASED_IMAGE, "0.1.0"),
        (&tagged("v0.0.99"), "latest"),
        ("registry.example/connect", "0.0.22"),
    ] {
        assert!(
            check("postgres-cdc", image, version).is_ok(),
            "{image} {version}"
        );
        assert!(
            silent
                .iter()
                .all(|(_, fields)| mysql(fields, image, version).is_ok()),
            "{image} {version}"
        );
    }
}

#[test]
fn any_connector_is_translated_to_a_valid_file_or_refused() {
    let (whole, refused) = (Cell::new(0), Cell::new(0));
    let count = |outcome: Result<Translated, Cause>| match outcome {
        Ok(entry) => {
            read(&file(&entry.entry), &entry.variables);
            whole.set(whole.get() + 1);
        }
        Err(_) => refused.set(refused.get() + 1),
    };
    // Runs with few cases may generate few refused connectors, depending on the seed.
    let (cases, least_refused) =
        rivven_test_support::depth::size((3000, 0), (12_000, 20), (12_000, 20));
    runner(cases)
        .run(&few(connect_spec(), 3), |mut json| {
            json["clusterRef"] = json!({ "name": "c" });
            let Ok(spec) = serde_json::from_value::<RivvenConnectSpec>(json) else {
                return Ok(());
            };
            let _ = (spec.problems("x"), spec.unsupported());
            spec.sources
                .iter()
                .for_each(|source| count(translate::source(source, &spec.image, None)));
            spec.sinks
                .iter()
                .for_each(|sink| count(translate::sink(sink, &spec.image, &sink.topics, None)));
            Ok(())
        })
        .unwrap();
    println!(
        "generated connectors: {} translated, {} refused",
        whole.get(),
        refused.get()
    );
    assert!(
        whole.get() > 100 && refused.get() > least_refused,
        "{whole:?} {refused:?}"
    );
}

#[test]
fn column_rules_are_refused_if_the_worker_could_ignore_them() {
    let login = secret(&[("host", "h"), ("user", "u"), ("password", "p")]);
    let accepts = |image: &str, version: &str, config: Value| {
        let tables = json!([{ "schema": "shop", "table": "orders", "columns": ["id"] }]);
        let source =
            source(json!({ "connector": "mysql-cdc", "tables": tables, "config": config }));
        checks::check_source(&source, image, version).is_ok()
            && translate::source(&source, image, Some(&login)).is_ok()
    };
    assert!(accepts(
        "mirror:5000/rivven-worker:1@sha256:0",
        "1",
        json!({})
    ));
    assert!(accepts(RELEASED_IMAGE, "0.0.22", json!({})));
    assert!(!accepts(RELEASED_IMAGE, "0.1.0", json!({})));
    assert!(!accepts("rivven-worker/other", "1", json!({})));
    assert!(!accepts(
        "rivven-worker",
        "1",
        json!({ "include_tables": ["shop.orders"] })
    ));
    assert!(!accepts(
        RELEASED_IMAGE,
        "0.0.22",
        json!({ "column_filters": null })
    ));
}

#[test]
fn start_time_requires_a_time_zone_and_start_offset_set_to_timestamp() {
    let start = |offset, time| of_sink(json!({ "startOffset": offset, "startTime": time }), None);
    assert!(start("timestamp", "2026-01-05T11:00:00+01:00").is_ok());
    for (offset, time) in [
        ("timestamp", "2026-01-05T10:00:00"),
        ("latest", "2026-01-05T10:00:00Z"),
    ] {
        assert!(
            start(offset, time)
                .unwrap_err()
                .message
                .starts_with("startTime")
        );
    }
}
