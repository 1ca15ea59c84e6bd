//! How a person confirms a finding, such as a loss, so that it is no longer reported.

use crate::phase::Kind;
use crate::shell;

/// The change of an annotation that confirms a finding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Confirmation {
    pub annotation: &'static str,
    /// The id of the finding, which the annotation must name. `None`: the annotation must be deleted.
    pub id: Option<String>,
}

impl Confirmation {
    pub const CANARY: &str = "rivven.io/canary";
    pub const FORMED: &str = "rivven.io/formed";
    pub const RECORDS_LOST: &str = "rivven.io/records-lost";
    pub const RESTORED: &str = "rivven.io/restored";
    pub const UNDELIVERED: &str = "rivven.io/undelivered";
    pub const CA: &str = "rivven.io/ca";
    pub const CA_REPLACED: &str = "rivven.io/ca-replaced";
    pub const DAMAGE: &str = "rivven.io/confirm-damage";
    pub const OPEN: &str = "rivven.io/confirm-open";
    pub const LOSS: &str = "rivven.io/confirm-loss";
    pub const GAPS: &str = "rivven.io/confirm-gaps";
    pub const MOVE: &str = "rivven.io/confirm-move";
    pub const SLOTS: &str = "rivven.io/confirm-slots";

    pub(crate) const fn delete(annotation: &'static str) -> Self {
        Self {
            annotation,
            id: None,
        }
    }

    pub(crate) fn set(annotation: &'static str, id: &str) -> Self {
        Self {
            annotation,
            id: Some(id.to_owned()),
        }
    }

    /// Returns the command that makes this change.
    pub(crate) fn command(&self, kind: Kind, (namespace, name): (&str, &str)) -> String {
        let resource = kind.as_str().to_lowercase();
        let change = match &self.id {
            Some(id) => format!("--overwrite {}={}", self.annotation, shell::word(id)),
            None => format!("{}-", self.annotation),
        };
        format!("kubectl annotate {resource} {name} -n {namespace} {change}")
    }
}
