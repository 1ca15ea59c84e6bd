//! Reads what the Job of a restore has written, and describes what it could not bring back.

use chrono::{DateTime, SecondsFormat, Utc};
use rivven_contract::backup::{Lost, RestoredVolume};
use rivven_fsm::cluster::Restored;
use rivven_fsm::cluster::rebuild::Stage;

use crate::api::RivvenCluster;
use crate::k8s::redact::sanitize;
use crate::shared::last_backup::sanitized;
use crate::shared::{canary, rebuild};

/// The default stands for a message that is gone: without a restore point, its count means nothing.
#[derive(Default)]
pub(super) struct JobResult(RestoredVolume);

impl JobResult {
    pub(super) fn parse(message: &str) -> Self {
        Self(serde_json::from_str(message).unwrap_or_default())
    }

    pub(super) fn restored(&self) -> Restored {
        Restored {
            point: self.0.point.clone(),
            records: self.0.records,
        }
    }

    pub(super) fn describe_missing(&self, cluster: &RivvenCluster) -> Option<String> {
        let (rebuild, volume) = (rebuild::recorded(cluster), canary::recorded(cluster).volume);
        match rebuild.stage {
            Stage::Rebuilding { since, .. } => {
                Some(self.describe_loss(since, &rebuild.retained, volume))
            }
            _ => self.describe_unsaved(),
        }
    }

    /// What the backup lacked.
    fn describe_unsaved(&self) -> Option<String> {
        if self.0.point.is_empty() {
            // The Job has succeeded, so the broker may start. But the message may have named a gap.
            return Some("an unknown number of records, perhaps none (the result of the restore Job cannot be read; see its log)".to_owned());
        }
        let topics = self.0.left_out.as_ref().map(|names| {
            format!(
                "all records of the topics that it left out ({})",
                sanitize(names, &[])
            )
        });
        let missed = self.0.missed.clone().map(|it| sanitized(it).describe());
        let parts: Vec<_> = topics.into_iter().chain(missed).collect();
        (!parts.is_empty()).then(|| parts.join(", and "))
    }

    /// Nobody knows how many records the lost volume had, so these are upper bounds.
    fn describe_loss(
        &self,
        noticed: DateTime<Utc>,
        retained: &[String],
        volume: Option<String>,
    ) -> String {
        let time = |time: DateTime<Utc>| time.to_rfc3339_opts(SecondsFormat::Secs, true);
        let saved = self
            .0
            .until
            .map_or_else(|| "the last backup".to_owned(), time);
        let offsets = |lost: &Lost| {
            format!(
                "{}/{} from offset {} (continues at {})",
                sanitize(&lost.topic, &[]),
                lost.partition,
                lost.from,
                lost.to
            )
        };
        let mut parts = vec![if retained.is_empty() {
            let copy = volume.map(|it| {
                format!(
                    " (PersistentVolume {} may have them, if it still exists)",
                    sanitize(&it, &[])
                )
            });
            format!(
                "any records that were published between {saved} and {} are missing{}",
                time(noticed),
                copy.unwrap_or_default()
            )
        } else {
            format!(
                "any records that were published to the broker on the dead node after {saved} are missing, also those that it acknowledged after its node was declared dead (its PersistentVolume {} is retained)",
                sanitize(&retained.join(" and "), &[])
            )
        }];
        parts.extend(self.0.lost.iter().flatten().map(offsets));
        let more = self.0.more.filter(|it| *it > 0);
        parts.extend(
            more.map(|it| format!("and {it} more partitions, which the log of the Job lists")),
        );
        // It comes first, because a status shows only the beginning of a long message.
        let unsaved = self.describe_unsaved();
        let unsaved = unsaved.map(|what| format!("the backup lacked {what}; "));
        unsaved.unwrap_or_default() + &parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::losses::names_volume;

    #[test]
    fn the_volumes_of_a_loss_are_read_back_from_its_text() {
        let (result, now) = (JobResult::default(), DateTime::UNIX_EPOCH);
        let retained = result.describe_loss(now, &["pv-1".into(), "pv-2".into()], None);
        assert!(names_volume(&retained, "pv-1") && names_volume(&retained, "pv-2"));
        let last = result.describe_loss(now, &[], Some("pv-10".into()));
        assert!(names_volume(&last, "pv-10") && !names_volume(&last, "pv-1"));
    }
}
