//! What a person has asked for, and what the command records of it.

use chrono::{DateTime, SecondsFormat, Utc};
use rivven_contract::shell;
use serde::{Deserialize, Serialize};

/// The flags of the command.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    /// The `PersistentVolume` to run on. `None`: a new one is written from the backup.
    pub volume: Option<String>,
    /// The RivvenBackup. `None`: that of `storage.rebuild`, or else the only one.
    pub backup: Option<String>,
    pub until: Option<String>,
    /// The owner from which the backup takes its archive over.
    pub take_over: Option<String>,
}

impl Request {
    pub fn of_volume(name: String) -> Self {
        Self {
            volume: Some(name),
            ..Self::default()
        }
    }

    pub fn of_backup(until: Option<String>) -> Self {
        Self {
            until,
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with_backup(self, backup: Option<String>) -> Self {
        Self { backup, ..self }
    }

    #[must_use]
    pub fn taking_over(self, take_over: Option<String>) -> Self {
        Self { take_over, ..self }
    }

    /// The command line for the `cluster`, which may include a flag for its namespace.
    pub fn command(&self, cluster: &str) -> String {
        let flag = |name: &str, value: &Option<String>| {
            Some(format!("--{name} {}", shell::word(value.as_ref()?)))
        };
        let source = flag("volume", &self.volume).unwrap_or_else(|| "--from-backup".to_owned());
        let mut words = vec![format!("kubectl rivven recover {cluster}"), source];
        words.extend(flag("backup", &self.backup));
        words.extend(flag("until", &self.until));
        words.extend(flag("take-over", &self.take_over));
        words.join(" ")
    }
}

/// The annotation `rivven.io/recovery`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// The uid of the cluster.
    pub cluster: String,
    pub request: Request,
    /// The volume that the broker had, which is the way back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced: Option<String>,
    /// The recovery has paused the cluster, so it may end that pause.
    pub paused: bool,
    /// The new claim is bound, or the rebuild is requested.
    pub switched: bool,
}

impl Record {
    /// Whether the operator has finished the recovery without its command, and the claim was lost again since. To
    /// repeat the request would then drop all that was published in between.
    pub const fn is_outdated(&self, has_claim: bool, is_rebuild_requested: bool) -> bool {
        self.switched && !has_claim && !is_rebuild_requested
    }

    /// An annotation that was copied with a manifest does not count. Nor does one whose values are no names or
    /// times, because they become parts of requests to the API server.
    pub fn is_valid_for(&self, cluster_uid: &str) -> bool {
        let request = &self.request;
        let values = [
            &request.volume,
            &request.backup,
            &request.until,
            &request.take_over,
            &self.replaced,
        ];
        let mut letters = values.into_iter().flatten().flat_map(|it| it.chars());
        self.cluster == cluster_uid
            && letters.all(|it| it.is_ascii_alphanumeric() || "-_.:@".contains(it))
    }
}

/// Writes a time for `--until`. Without its fraction, the last records before a loss would be left out.
pub fn time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}
