//! Topic configuration: all keys, their valid values, and their error messages.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Result, bail, ensure};
use rivven_protocol::{Request, Response};

use super::topic::Topic;
use crate::expect::{refused, same};
use crate::single::Single;

struct Key {
    name: &'static str,
    default: &'static str,
    /// Valid values, each with its normalized form.
    accepted: &'static [(&'static str, &'static str)],
    /// Invalid values, each with its error message.
    refused: &'static [(&'static str, &'static str)],
}

const NOT_A_NUMBER: &str = "invalid digit found in string";

const KEYS: &[Key] = &[
    Key {
        name: "cleanup.policy",
        default: "delete",
        accepted: &[
            ("compact", "compact"),
            ("compact,delete", "compact,delete"),
            ("delete,compact", "compact,delete"),
            ("delete", "delete"),
        ],
        refused: &[("burn", "Invalid cleanup policy: burn")],
    },
    Key {
        name: "compression.type",
        default: "producer",
        accepted: &[
            ("none", "none"),
            ("lz4", "lz4"),
            ("zstd", "zstd"),
            ("snappy", "snappy"),
            ("gzip", "gzip"),
            ("producer", "producer"),
        ],
        refused: &[("rar", "Invalid compression type: rar")],
    },
    Key {
        name: "max.message.bytes",
        default: "1048576",
        accepted: &[("1", "1"), ("2097152", "2097152")],
        refused: &[
            ("0", "max.message.bytes must be > 0"),
            ("big", NOT_A_NUMBER),
        ],
    },
    Key {
        name: "min.insync.replicas",
        default: "1",
        accepted: &[("1", "1")],
        refused: &[
            ("0", "min.insync.replicas must be > 0"),
            ("x", NOT_A_NUMBER),
        ],
    },
    Key {
        name: "retention.bytes",
        default: "-1",
        accepted: &[("0", "0"), ("1073741824", "1073741824"), ("-1", "-1")],
        refused: &[
            ("-2", "retention.bytes must be >= -1 (-1 = infinite)"),
            ("1G", NOT_A_NUMBER),
        ],
    },
    Key {
        name: "retention.ms",
        default: "604800000",
        accepted: &[("3600000", "3600000"), ("-1", "-1")],
        refused: &[
            ("-2", "retention.ms must be >= -1 (-1 = infinite)"),
            ("1h", NOT_A_NUMBER),
        ],
    },
    Key {
        name: "segment.bytes",
        default: "1073741824",
        accepted: &[("1024", "1024"), ("1048576", "1048576")],
        refused: &[
            ("1023", "segment.bytes must be >= 1024"),
            ("1k", NOT_A_NUMBER),
        ],
    },
    Key {
        name: "segment.ms",
        default: "604800000",
        accepted: &[("60000", "60000"), ("-1", "-1")],
        refused: &[
            ("-2", "segment.ms must be >= -1 (-1 = infinite)"),
            ("x", NOT_A_NUMBER),
        ],
    },
];

/// The configuration of a topic with no key set.
pub(super) fn expected_defaults() -> HashMap<String, String> {
    KEYS.iter()
        .map(|key| (key.name.to_owned(), key.default.to_owned()))
        .collect()
}

pub(super) async fn defaults(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "config-defaults", 1).await?;
    same("defaults", &topic.config().await?, &expected_defaults())
}

pub(super) async fn every_key(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "config-keys", 1).await?;
    for key in KEYS {
        for &(set, shown) in key.accepted {
            same("changed", &topic.alter(&[(key.name, Some(set))]).await?, &1)?;
            let now = topic.config().await?.remove(key.name);
            let what = format!("{}={set}", key.name);
            same(&what, &now.as_deref(), &Some(shown))?;
        }
    }
    let several = [("retention.ms", Some("1000")), ("segment.ms", Some("2000"))];
    same("changed at once", &topic.alter(&several).await?, &2)
}

pub(super) async fn reset(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "config-reset", 1).await?;
    let changes = [
        ("retention.ms", Some("1000")),
        ("cleanup.policy", Some("compact")),
    ];
    topic.alter(&changes).await?;
    let shown = flags(on, "config-reset").await?;
    let defaults = (shown["retention.ms"], shown["segment.ms"]);
    same("set keys are not defaults", &defaults, &(false, true))?;
    topic.alter(&changes.map(|(key, _)| (key, None))).await?;
    same("reset", &topic.config().await?, &expected_defaults())?;
    let shown = flags(on, "config-reset").await?;
    ensure!(shown.values().all(|default| *default), "{shown:?}");
    Ok(())
}

/// Reads each key's `is_default` flag, which the published client does not expose.
async fn flags(on: &Single, topic: &str) -> Result<BTreeMap<String, bool>> {
    let request = Request::DescribeTopicConfigs {
        topics: vec![topic.to_owned()],
    };
    let Response::TopicConfigsDescribed { configs } = on.wire().await?.ask(&request).await? else {
        bail!("not described")
    };
    let [description] = configs.as_slice() else {
        bail!("not one description: {configs:?}")
    };
    Ok(description
        .configs
        .iter()
        .map(|(key, value)| (key.clone(), value.is_default))
        .collect())
}

pub(super) async fn unknown_key(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "config-unknown-key", 1).await?;
    for key in ["replication.factor", "retention.minutes", ""] {
        let message = format!("INVALID_CONFIG: Unknown configuration key: {key}");
        refused(topic.alter(&[(key, Some("1"))]).await, &message)?;
    }
    same("unchanged", &topic.config().await?, &expected_defaults())
}

pub(super) async fn bad_values(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "config-bad", 1).await?;
    for key in KEYS {
        for &(value, reason) in key.refused {
            let message = if reason == NOT_A_NUMBER {
                format!("INVALID_CONFIG: Invalid {}: {reason}", key.name)
            } else {
                format!("INVALID_CONFIG: {reason}")
            };
            refused(topic.alter(&[(key.name, Some(value))]).await, &message)?;
        }
    }
    same("unchanged", &topic.config().await?, &expected_defaults())
}

pub(super) async fn not_atomic(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "config-half", 1).await?;
    let changes = [
        ("segment.bytes", Some("4096")),
        ("nonsense", Some("1")),
        ("retention.ms", Some("1")),
    ];
    let message = "INVALID_CONFIG: Unknown configuration key: nonsense";
    refused(topic.alter(&changes).await, message)?;
    let mut expected = expected_defaults();
    expected.insert("segment.bytes".to_owned(), "4096".to_owned());
    same("config", &topic.config().await?, &expected)
}

pub(super) async fn unknown_topic(on: &mut Single) -> Result<()> {
    let mut topic = Topic::named(on, "config-of-nothing").await?;
    same("described", &topic.config().await?, &expected_defaults())?;
    let message = "UNKNOWN_TOPIC_OR_PARTITION: Topic 'config-of-nothing' not found";
    refused(topic.alter(&[("retention.ms", Some("1"))]).await, message)
}
