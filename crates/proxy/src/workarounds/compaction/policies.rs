//! The requested policies of compacted topics, and what the broker has of them.
//!
//! They are kept in the state directory, which outlives both containers and is not on the full disk.
//!
//! To pause a compaction, the broker gets the policy `delete`, under which it deletes nothing. Clients still see
//! the requested policy.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rivven_broker_client::Class;
use rivven_protocol::{Request, Response, TopicConfigEntry};

use crate::files;
use crate::upstream::Upstream;

pub(crate) const CLEANUP_POLICY: &str = "cleanup.policy";
/// The broker does nothing with this policy.
const DELETE: &str = "delete";
const FILE: &str = "cleanup-policies.json";
const TOPICS_PER_REQUEST: usize = 100;

pub(crate) struct Policies {
    file: PathBuf,
    /// Only policies that compact.
    requested: Mutex<BTreeMap<String, String>>,
    /// What the running broker was given. It is locked during each change, so that a decision about
    /// an earlier policy cannot overwrite a client's new one.
    given: tokio::sync::Mutex<HashMap<String, String>>,
}

/// Returns a policy as the broker describes it, if it is valid and compacts.
fn compacting(policy: &str) -> Option<&'static str> {
    match policy.to_lowercase().as_str() {
        "compact" => Some("compact"),
        "compact,delete" | "delete,compact" => Some("compact,delete"),
        _ => None,
    }
}

pub(crate) fn compacts(policy: &str) -> bool {
    compacting(policy).is_some()
}

impl Policies {
    pub(crate) fn load(state_dir: &Path) -> Result<Self> {
        let file = state_dir.join(FILE);
        let read = || match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
            content => anyhow::Ok(serde_json::from_slice(&content?)?),
        };
        let requested = read().with_context(|| format!("cannot read {}", file.display()))?;
        Ok(Self {
            file,
            requested: requested.into(),
            given: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requested.lock().is_empty()
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        self.requested.lock().contains_key(topic)
    }

    pub(super) fn topics(&self) -> Vec<String> {
        self.requested.lock().keys().cloned().collect()
    }

    /// Puts the requested policies into the broker's description of topics.
    pub(crate) fn show(&self, answer: &mut Response) {
        let Response::TopicConfigsDescribed { configs } = answer else {
            return;
        };
        let requested = self.requested.lock();
        for described in configs {
            if let Some(policy) = requested.get(&described.topic)
                && let Some(shown) = described.configs.get_mut(CLEANUP_POLICY)
            {
                shown.value.clone_from(policy);
                shown.is_default = false;
            }
        }
    }

    /// Serves a client's change of settings. The broker gets `compact` only later, from [`Self::give`].
    pub(crate) async fn alter(
        &self,
        topic: &str,
        mut configs: Vec<TopicConfigEntry>,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let mut change = None;
        for entry in configs.iter_mut().filter(|it| it.key == CLEANUP_POLICY) {
            let policy = entry.value.as_deref().and_then(compacting);
            if policy.is_some() {
                entry.value = Some(DELETE.to_owned());
            }
            change = Some(policy);
        }
        let request = Request::AlterTopicConfig {
            topic: topic.to_owned(),
            configs,
        };
        let Some(policy) = change else {
            return broker.ask(&request).await;
        };
        let mut given = self.given.lock().await;
        // The broker can apply a part of a request that fails.
        given.remove(topic);
        let answer = broker.ask(&request).await?;
        if matches!(answer, Response::TopicConfigAltered { .. }) {
            self.store(topic, policy)?;
        }
        Ok(answer)
    }

    /// Call this with each new connection, because a restarted broker has forgotten its settings.
    pub(super) async fn forget_given(&self) {
        self.given.lock().await.clear();
    }

    /// Gives the broker the requested policy of each topic that is marked as safe, and `delete` for the others.
    pub(super) async fn give(
        &self,
        topics: &[(String, bool)],
        broker: &mut Upstream,
    ) -> Result<()> {
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let mut given = self.given.lock().await;
            let names = topics.iter().map(|(name, _)| name.clone()).collect();
            for ((topic, is_safe), actual) in topics.iter().zip(describe(names, broker).await?) {
                let before = given.remove(topic);
                // Somebody has changed it past the proxy. To undo that could delete records that they want.
                let is_changed = match &before {
                    Some(before) => *before != actual,
                    None => compacts(&actual) && !self.has(topic),
                };
                if is_changed {
                    self.store(topic, compacting(&actual))?;
                }
                let Some(requested) = self.requested.lock().get(topic).cloned() else {
                    continue;
                };
                let wanted = if *is_safe { &requested } else { DELETE };
                // A new broker also gets `delete`, or its description of all topics would lack this one.
                let is_set = before.is_some() && actual == wanted;
                if is_set || set(topic, wanted, broker).await? {
                    given.insert(topic.clone(), wanted.to_owned());
                } else if !compacts(&actual) {
                    // Otherwise the broker passes the policy on to a new topic of this name.
                    self.store(topic, None)?;
                }
            }
        }
        Ok(())
    }

    fn store(&self, topic: &str, policy: Option<&str>) -> Result<()> {
        let mut requested = self.requested.lock();
        let before = match policy {
            Some(policy) => requested.insert(topic.to_owned(), policy.to_owned()),
            None => requested.remove(topic),
        };
        if before.is_none() && policy.is_none() {
            return Ok(());
        }
        files::replace(&self.file, &serde_json::to_vec(&*requested)?)
            .with_context(|| format!("cannot write {}", self.file.display()))
    }
}

/// Returns the broker's policies of these topics, in their order.
async fn describe(topics: Vec<String>, broker: &mut Upstream) -> Result<Vec<String>> {
    let request = Request::DescribeTopicConfigs { topics };
    let configs = match broker.insist(&request).await? {
        Response::TopicConfigsDescribed { configs } => configs.into_iter(),
        other => bail!("the broker does not describe topics: {other:?}"),
    };
    let policies = configs.map(|mut it| Some(it.configs.remove(CLEANUP_POLICY)?.value));
    let policies: Option<_> = policies.collect();
    policies.context("the broker describes a topic without a policy")
}

/// Returns false if the topic does not exist.
async fn set(topic: &str, policy: &str, broker: &mut Upstream) -> Result<bool> {
    let request = Request::AlterTopicConfig {
        topic: topic.to_owned(),
        configs: vec![TopicConfigEntry {
            key: CLEANUP_POLICY.to_owned(),
            value: Some(policy.to_owned()),
        }],
    };
    match broker.insist(&request).await? {
        Response::TopicConfigAltered { .. } => Ok(true),
        Response::Error { message } if Class::of(&message) == Class::NotFound => Ok(false),
        other => bail!("the broker refuses the policy of {topic}: {other:?}"),
    }
}
