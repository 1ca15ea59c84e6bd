//! The canary is a test topic that the operator creates on a standalone broker, because the broker's own
//! health check ignores the disk.
//!
//! If the topic is missing after a start, the records are lost. If its end offset has fallen, the volume
//! has gone back in time. If a write to it fails, producers fail too.

use chrono::{DateTime, Utc};
use rivven_contract::canary::SEPARATOR;
pub use rivven_contract::canary::{is_reserved, precedes, suffix, topic};
use serde::{Deserialize, Serialize};

use crate::reconcile::Meta;
use crate::status::{Reason, loss_id};

/// The canary results that are stored on the cluster resource, so that they survive an operator restart.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// The topic has existed on the broker.
    pub created: bool,
    /// What follows the cluster's uid in the topic's name. Each volume after the first has its own, so that an
    /// earlier volume is noticed when it returns.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub suffix: String,
    /// When the broker first started without the topic.
    pub lost_at: Option<DateTime<Utc>>,
    pub refusal: Option<Refusal>,
    /// The uid of the pod that was replaced after an I/O error, until another one has worked for a while.
    pub replaced_pod: Option<String>,
    /// The id of the earlier cluster's canary, which came with an adopted volume. That topic is probed until
    /// it was found and this cluster has its own.
    pub inherited_from: Option<String>,
    /// The canary topic of another cluster, which the volume has instead of the missing one.
    pub found_instead: Option<String>,
    /// When the container started in which another cluster's volume became this cluster's.
    pub accepted_at: Option<DateTime<Utc>>,
    /// The `PersistentVolume` that last had the records, unless it was emptied. Its name is lost with its claim.
    pub volume: Option<String>,
    /// The topic's end offset is at least this. The operator saves it only when the broker is down or another
    /// field changes, because it rises with each write.
    pub end: Option<u64>,
    /// The container whose lower end is dealt with: its loss is recorded, or a recovery has caused it.
    pub compared: Option<String>,
    /// A recovery has stopped the broker. Its own record may be gone before the operator has recorded a probe of
    /// the volume that it has chosen.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_recovering: bool,
}

impl State {
    /// The state of a volume that starts empty or rebuilt at this time.
    pub fn of_new_volume(now: DateTime<Utc>) -> Self {
        Self {
            suffix: format!("{SEPARATOR}{}", now.format("%Y%m%dT%H%M%SZ")),
            ..Self::default()
        }
    }

    /// The id of the topic that the cluster with this uid creates.
    pub fn own_id(&self, cluster_uid: &str) -> String {
        format!("{cluster_uid}{}", self.suffix)
    }

    /// The id of the topic that must be on the volume.
    pub fn probed_id(&self, cluster_uid: &str) -> String {
        let inherited = self.inherited_from.clone();
        inherited.unwrap_or_else(|| self.own_id(cluster_uid))
    }

    /// The id that confirms that the topic is gone.
    pub(crate) fn loss_id(&self, cluster: &Meta) -> Option<String> {
        let found = self.found_instead.as_deref().unwrap_or_default();
        let reason = Reason::RecordsGone.as_str();
        Some(loss_id(&cluster.uid, reason, found, self.lost_at?))
    }

    /// Whether this container has less of the topic than an earlier one, and nothing records that yet.
    pub fn has_fallen(&self, ends: Ends, container: &str) -> bool {
        let is_due = self.created && self.compared.as_deref() != Some(container);
        is_due && ends.current().is_some() && ends.current() < ends.earlier.max(self.end)
    }
}

/// The end offsets of the canary topic that the operator remembers. `None`: unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// After the last write that an earlier container has acknowledged.
    pub earlier: Option<u64>,
    /// When the operator first asked the last container.
    pub found: Option<u64>,
    /// After the last write that this container has acknowledged.
    pub written: Option<u64>,
}

impl Ends {
    pub fn current(self) -> Option<u64> {
        self.written.max(self.found)
    }

    /// What the next container must have. Only an acknowledged record is sure to survive a power cut.
    pub fn durable(self) -> Option<u64> {
        self.written.max(self.earlier)
    }
}

/// The first write that a container of the broker refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub container: String,
    /// The broker's error.
    pub message: String,
}

/// Whether the running broker container has the canary topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    Found,
    /// This container never had the topic.
    Missing,
    /// This container had the topic, so a client has deleted it.
    Deleted,
    Unknown {
        why: String,
    },
}

/// The result of probing the running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub container: String,
    pub started_at: DateTime<Utc>,
    pub topic: Topic,
    /// The error of the first write that the container refused.
    pub refusal: Option<String>,
}

/// The results of the canary probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Canary {
    pub recorded: State,
    /// The id of the earlier cluster's canary, which must be on the volume that awaits its adoption.
    pub inheritable: Option<String>,
    /// `None`: the broker is not up, or the cluster has no canary.
    pub probe: Option<Probe>,
    pub ends: Ends,
    /// Another canary topic on the probed broker. It is looked for only while the current one is missing or not
    /// yet recorded.
    pub other_topic: Option<String>,
    /// The suffix of that topic, if it is this cluster's canary of an earlier volume.
    pub earlier_suffix: Option<String>,
    /// `kubectl rivven recover` has begun and not finished.
    pub is_recovery_requested: bool,
    /// The `PersistentVolume` to which the broker's claim is bound.
    pub volume: Option<String>,
}

impl Canary {
    /// The recorded state, updated by the probe.
    pub fn state(&self) -> State {
        let recorded = self.recorded.clone();
        let Some(probe) = &self.probe else {
            return recorded;
        };
        if let Some(suffix) = self.recovered_suffix() {
            return State {
                created: true,
                suffix: suffix.clone(),
                volume: self.volume.clone(),
                accepted_at: recorded.accepted_at,
                ..State::default()
            };
        }
        let lost_at = match probe.topic {
            // The topic exists, so clear any recorded loss: the original volume may be back.
            Topic::Found => None,
            Topic::Missing if recorded.created => recorded.lost_at.or(Some(probe.started_at)),
            _ => recorded.lost_at,
        };
        // A later successful write does not clear a refused write. The new record is stored after a
        // truncated one, so the broker may drop it at its next start.
        let earlier = recorded
            .refusal
            .filter(|refusal| refusal.container == probe.container);
        let new = probe.refusal.clone().map(|message| Refusal {
            container: probe.container.clone(),
            message,
        });
        let found_instead = match probe.topic {
            Topic::Missing => self.other_topic.clone(),
            _ => recorded.found_instead,
        };
        let is_accepted = !recorded.created && self.other_topic.is_some();
        let has_records = lost_at.is_none() || found_instead.is_some();
        let volume = match probe.topic {
            Topic::Unknown { .. } => recorded.volume,
            // The step that creates the topic records its volume.
            Topic::Missing | Topic::Deleted if !recorded.created => recorded.volume,
            _ if has_records => self.volume.clone().or(recorded.volume),
            _ => recorded
                .volume
                .filter(|it| Some(it) != self.volume.as_ref()),
        };
        let has_fallen = self.has_fallen();
        let is_decided = !matches!(probe.topic, Topic::Unknown { .. });
        State {
            volume,
            end: recorded.end.filter(|_| !has_fallen),
            compared: has_fallen
                .then(|| probe.container.clone())
                .or(recorded.compared),
            is_recovering: recorded.is_recovering && !is_decided,
            found_instead: lost_at.and(found_instead),
            accepted_at: is_accepted
                .then_some(probe.started_at)
                .or(recorded.accepted_at),
            created: recorded.created || probe.topic == Topic::Found,
            suffix: recorded.suffix,
            lost_at,
            refusal: earlier.or(new),
            replaced_pod: recorded.replaced_pod,
            inherited_from: recorded.inherited_from,
        }
    }

    const fn is_recovered(&self) -> bool {
        self.is_recovery_requested || self.recorded.is_recovering
    }

    /// A recovery that has chosen an earlier volume of this cluster continues with that volume's canary.
    pub(crate) fn recovered_suffix(&self) -> Option<&String> {
        let is_missing = self.probe.as_ref()?.topic == Topic::Missing;
        let suffix = self.earlier_suffix.as_ref();
        suffix.filter(|_| is_missing && self.is_recovered())
    }

    fn has_fallen(&self) -> bool {
        let probe = self.probe.as_ref().filter(|it| it.topic == Topic::Found);
        probe.is_some_and(|it| self.recorded.has_fallen(self.ends, &it.container))
    }

    /// Describes the losses that the probe shows, which must be recorded together with [`Self::state`]. A recovery
    /// has none, because its plan has said what is lost.
    pub fn losses(&self, meta: &Meta) -> Vec<String> {
        let probe = self.probe.as_ref().filter(|it| it.topic == Topic::Found);
        let Some(probe) = probe.filter(|_| !self.is_recovered()) else {
            return Vec::new();
        };
        let time = |time: DateTime<Utc>| time.format("%Y-%m-%d %H:%M:%S UTC");
        let start = time(probe.started_at);
        let on_other_volume = self.recorded.lost_at.map(|since| {
            format!(
                "from {} until {start}, broker 0 ran on another volume, and the records that it acknowledged there are missing",
                time(since)
            )
        });
        let on_older_state = self.has_fallen().then(|| {
            format!(
                "at {start}, broker 0 started on an older state of its volume, such as a snapshot, so the newest records are missing, and new records get their offsets; to list other copies: kubectl rivven recover {} -n {}",
                meta.name, meta.namespace
            )
        });
        on_other_volume.into_iter().chain(on_older_state).collect()
    }

    /// Why the running container could not be probed.
    pub(crate) fn error(&self) -> Option<&str> {
        match &self.probe.as_ref()?.topic {
            Topic::Unknown { why } => Some(why),
            _ => None,
        }
    }

    /// The write that the running container has refused, if any.
    pub fn refusal(&self) -> Option<Refusal> {
        self.probe.as_ref().and(self.state().refusal)
    }
}
