//! The retention limits of a topic, and where they come from.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::aged::Millis;

/// A topic's configuration, with the broker's keys.
pub type Config = BTreeMap<String, String>;

/// The `retention.ms` and `retention.bytes` that brokers report for an unconfigured topic.
const UNCONFIGURED: [&str; 2] = ["604800000", "-1"];

/// An unlimited retention time or partition size.
pub const NO_LIMIT: i64 = i64::MAX;

/// The topics whose expired records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// Topics that a `RivvenTopic` manages.
    Managed,
    /// All topics.
    All,
}

/// The retention limits of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// How long each record is kept.
    pub time: Millis,
    /// How many bytes of each partition are kept.
    pub bytes: i64,
}

impl Kept {
    /// Keeps all records for ever.
    pub const ALL: Self = Self {
        time: NO_LIMIT,
        bytes: NO_LIMIT,
    };

    /// Returns the limits of a topic whose `RivvenTopic` has this configuration.
    pub fn of_managed(topic: &str, config: &Config) -> Self {
        kept(topic, Owner::Managed(config), Scope::Managed, Self::ALL)
    }

    /// Returns the limits that keep whatever either keeps.
    #[must_use]
    pub fn longest(self, other: Self) -> Self {
        Self {
            time: self.time.max(other.time),
            bytes: self.bytes.max(other.bytes),
        }
    }
}

/// The most that [`KeptTopics`] takes. All annotations of a cluster share 256 KiB.
const MAX_BYTES: usize = 48 * 1024;
/// The most that an entry takes besides the name of its topic.
const ENTRY_BYTES: usize = 64;
/// The entry for the topics that did not fit. It applies to every topic without an entry.
const OTHERS: &str = "*";

/// The last limits of each topic that was kept when its RivvenTopic was deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTopics(BTreeMap<String, Kept>);

impl KeptTopics {
    /// Returns the list with the `limits` of a topic, or without the topic.
    #[must_use]
    pub fn with(&self, topic: &str, limits: Option<Kept>) -> Self {
        let mut all = self.0.clone();
        all.remove(topic);
        if let Some(limits) = limits {
            let bytes: usize = all.keys().map(|it| it.len() + ENTRY_BYTES).sum();
            let name = if bytes < MAX_BYTES { topic } else { OTHERS };
            let entry = all.entry(name.to_owned()).or_insert(limits);
            *entry = entry.longest(limits);
        }
        Self(all)
    }

    /// Returns the least that a topic without a RivvenTopic keeps.
    pub fn of(&self, topic: &str) -> Option<Kept> {
        self.0.get(topic).or_else(|| self.0.get(OTHERS)).copied()
    }
}

/// The retention limits of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The topics whose expired records are deleted.
    pub scope: Scope,
    /// The default limits for topics without a `RivvenTopic`.
    pub default: Kept,
    /// The limits of each topic that a `RivvenTopic` names.
    pub named: BTreeMap<String, Kept>,
    /// The least that the topics keep whose `RivvenTopic` was deleted.
    pub released: KeptTopics,
    /// Whether every `RivvenTopic` could be read. If not, a topic that seems unmanaged may be managed.
    pub all_read: bool,
}

impl Rules {
    /// The limits of a topic for which the broker reports the configuration `shown`. `None`: unknown.
    pub(super) fn kept(&self, topic: &str, shown: Option<&Config>) -> Option<Kept> {
        match self.named.get(topic) {
            // The broker still compacts the topic, which may shrink it after it was measured.
            Some(kept) if shown.is_some_and(is_compacted) => Some(Kept {
                bytes: NO_LIMIT,
                ..*kept
            }),
            Some(kept) => Some(*kept),
            None if self.all_read => {
                let kept = kept(topic, Owner::Nobody(shown?), self.scope, self.default);
                Some(self.released.of(topic).map_or(kept, |it| it.longest(kept)))
            }
            None => None,
        }
    }

    /// Whether the records of a topic that have expired by the `earlier` rules have also expired by these.
    pub fn confirms(&self, earlier: &Self, topic: &str) -> bool {
        match (self.named.get(topic), earlier.named.get(topic)) {
            (None, None) => {
                let limits = |it: &Self| (it.scope, it.default, it.released.of(topic));
                self.all_read && limits(self) == limits(earlier)
            }
            (now, before) => now == before,
        }
    }

    /// The shortest time for which records are kept.
    pub(super) fn shortest(&self) -> Millis {
        self.named
            .values()
            .map(|kept| kept.time)
            .fold(self.default.time, Millis::min)
    }

    /// The smallest size limit of a partition, if any is set.
    pub fn fewest_bytes(&self) -> Option<u64> {
        let default = (self.scope == Scope::All).then_some(self.default);
        let sizes = self
            .named
            .values()
            .copied()
            .chain(default)
            .map(|kept| kept.bytes);
        sizes
            .filter(|bytes| *bytes != NO_LIMIT)
            .min()?
            .try_into()
            .ok()
    }
}

/// The source of a topic's retention limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner<'a> {
    /// A `RivvenTopic` with this configuration.
    Managed(&'a Config),
    /// No `RivvenTopic`. The broker reports this configuration.
    Nobody(&'a Config),
}

/// The retention limits of a topic. `default` applies to topics without a `RivvenTopic`.
pub fn kept(topic: &str, owner: Owner<'_>, scope: Scope, default: Kept) -> Kept {
    let config = match owner {
        Owner::Managed(config) => config,
        Owner::Nobody(config) if scope == Scope::All => config,
        Owner::Nobody(_) => return Kept::ALL,
    };
    // Keep internal topics, checkpoints and compacted topics: the newest record of a key may be old.
    if topic.starts_with('_')
        || crate::facts::is_checkpoint(topic)
        || config
            .get("cleanup.policy")
            .is_none_or(|policy| !policy.contains("delete"))
    {
        return Kept::ALL;
    }
    let asked = |key: &str| {
        let asked = config.get(key).and_then(|value| value.parse::<i64>().ok());
        asked.filter(|asked| *asked >= 0).unwrap_or(NO_LIMIT)
    };
    let decided = |key: &str, unconfigured: &str, default: i64| match owner {
        Owner::Managed(_) => asked(key),
        Owner::Nobody(_) if config.get(key).is_some_and(|shown| shown == unconfigured) => default,
        // A client has set this value, and the broker forgets it at its next start. Until then the
        // larger limit applies.
        Owner::Nobody(_) => asked(key).max(default),
    };
    Kept {
        time: decided("retention.ms", UNCONFIGURED[0], default.time),
        // No size limit applies to a compacted partition, because it may shrink after it was measured.
        bytes: if is_compacted(config) {
            NO_LIMIT
        } else {
            decided("retention.bytes", UNCONFIGURED[1], default.bytes)
        },
    }
}

fn is_compacted(config: &Config) -> bool {
    config
        .get("cleanup.policy")
        .is_some_and(|policy| policy.contains("compact"))
}

#[cfg(test)]
mod tests {
    use super::super::samples::{HOUR, config, sized};
    use super::*;

    #[test]
    fn retention_time_depends_on_who_manages_the_topic_and_on_its_cleanup_policy() {
        fn time(owner: Owner<'_>, scope: Scope) -> Millis {
            kept(
                "orders",
                owner,
                scope,
                Kept {
                    time: 5 * HOUR,
                    ..Kept::ALL
                },
            )
            .time
        }
        let day = config("86400000", "delete");
        for scope in [Scope::Managed, Scope::All] {
            assert_eq!(time(Owner::Managed(&day), scope), 24 * HOUR);
            assert_eq!(
                time(Owner::Managed(&config("1", "compact,delete")), scope),
                1
            );
            assert_eq!(
                time(Owner::Managed(&config("-1", "delete")), scope),
                NO_LIMIT,
                "for ever"
            );
            assert_eq!(
                time(Owner::Managed(&config("1", "compact")), scope),
                NO_LIMIT,
                "the newest of a key may be old"
            );
            assert_eq!(
                time(Owner::Managed(&Config::new()), scope),
                NO_LIMIT,
                "nothing is known"
            );
        }
        assert_eq!(time(Owner::Nobody(&day), Scope::Managed), NO_LIMIT);
        assert_eq!(
            time(Owner::Nobody(&config("604800000", "delete")), Scope::All),
            5 * HOUR
        );
        assert_eq!(
            time(Owner::Nobody(&day), Scope::All),
            24 * HOUR,
            "the longer of the two"
        );
        assert_eq!(
            time(Owner::Nobody(&config("1", "delete")), Scope::All),
            5 * HOUR
        );
        assert_eq!(
            time(Owner::Nobody(&config("-1", "delete")), Scope::All),
            NO_LIMIT
        );
        let own = kept(
            "__offsets",
            Owner::Managed(&day),
            Scope::All,
            Kept {
                time: HOUR,
                bytes: 1,
            },
        );
        assert_eq!(own, Kept::ALL, "the broker's own");
    }

    #[test]
    fn partitions_have_no_size_limit_unless_one_is_configured() {
        fn bytes(owner: Owner<'_>, default: i64) -> i64 {
            kept(
                "orders",
                owner,
                Scope::All,
                Kept {
                    bytes: default,
                    ..Kept::ALL
                },
            )
            .bytes
        }
        assert_eq!(bytes(Owner::Managed(&sized("5", "delete")), 9), 5);
        assert_eq!(
            bytes(Owner::Managed(&sized("5", "compact,delete")), 9),
            NO_LIMIT,
            "it shrinks unseen"
        );
        for unset in [
            config("1", "delete"),
            sized("-1", "delete"),
            sized("1Gi", "delete"),
        ] {
            assert_eq!(
                bytes(Owner::Managed(&unset), 9),
                NO_LIMIT,
                "the default of the cluster is not a topic's"
            );
        }
        assert_eq!(bytes(Owner::Nobody(&sized("-1", "delete")), 9), 9);
        assert_eq!(
            bytes(Owner::Nobody(&sized("-1", "delete")), NO_LIMIT),
            NO_LIMIT
        );
        assert_eq!(
            bytes(Owner::Nobody(&sized("5", "delete")), 9),
            9,
            "the more of the two"
        );
        assert_eq!(
            bytes(Owner::Nobody(&sized("5", "delete")), NO_LIMIT),
            NO_LIMIT
        );
        assert_eq!(
            bytes(Owner::Nobody(&sized("-1", "delete,compact")), 9),
            NO_LIMIT
        );
    }

    #[test]
    fn topic_that_the_broker_still_compacts_has_no_size_limit() {
        let orders = Kept {
            time: HOUR,
            bytes: 5,
        };
        let named = BTreeMap::from([("orders".to_owned(), orders)]);
        let rules = Rules {
            scope: Scope::Managed,
            default: Kept {
                time: HOUR,
                bytes: 1,
            },
            named,
            released: KeptTopics::default(),
            all_read: true,
        };
        assert_eq!(rules.kept("orders", None), Some(orders));
        assert_eq!(
            rules.kept("orders", Some(&config("1", "delete"))),
            Some(orders)
        );
        assert_eq!(
            rules.kept("orders", Some(&config("1", "compact"))),
            Some(Kept {
                bytes: NO_LIMIT,
                ..orders
            })
        );
        assert_eq!(rules.kept("others", None), None, "nobody knows");
        assert_eq!(
            rules.fewest_bytes(),
            Some(5),
            "the cluster's default counts for no topic"
        );
        assert_eq!(
            Rules {
                scope: Scope::All,
                ..rules
            }
            .fewest_bytes(),
            Some(1)
        );
    }
}
