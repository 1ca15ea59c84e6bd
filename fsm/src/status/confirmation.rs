//! How a person confirms a finding, such as a loss, so that it is no longer reported.

use chrono::{DateTime, Utc};
use rivven_contract::shell;
use sha2::{Digest, Sha256};

use crate::phase::Kind;

/// The id of a finding, and the annotation that must name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Confirmation {
    pub annotation: &'static str,
    pub id: String,
}

impl Confirmation {
    pub fn set(annotation: &'static str, id: &str) -> Self {
        Self {
            annotation,
            id: id.to_owned(),
        }
    }

    /// Returns the command that sets the annotation.
    pub fn command(&self, kind: Kind, (namespace, name): (&str, &str)) -> String {
        let resource = kind.as_str().to_lowercase();
        let (annotation, id) = (self.annotation, shell::word(&self.id));
        format!("kubectl annotate {resource} {name} -n {namespace} --overwrite {annotation}={id}")
    }
}

/// A record that the operator erases when a person confirms its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Record {
    Ca,
    CaReplaced,
    Formed,
    PackedTopics,
    RecordsLost,
    Restored,
    Undelivered,
    UsedBy,
}

impl Record {
    pub const ALL: [Self; 8] = [
        Self::Ca,
        Self::CaReplaced,
        Self::Formed,
        Self::PackedTopics,
        Self::RecordsLost,
        Self::Restored,
        Self::Undelivered,
        Self::UsedBy,
    ];
}

/// Returns the id of a loss. It fits no other object and no later loss, so a confirmation may stay in Git.
pub fn loss_id(uid: &str, subject: &str, content: &str, detected_at: DateTime<Utc>) -> String {
    let at = detected_at.timestamp_millis();
    let digest = Sha256::digest(format!("{uid}\n{subject}\n{at}\n{content}"));
    // The prefix keeps YAML from reading an id as a number.
    format!("loss-{digest:.12x}")
}
