//! A reason with its message and its remedy, safe to print.

use rivven_fsm::status::Reason;
use serde::Serialize;
use serde_json::Value;

use crate::facts::unswitched_recovery;
use crate::lenient;
use crate::server::{name_of, namespace_of};
use crate::text;

/// The cause of a state, and what to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Why {
    /// The reason code.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
    /// What to do, if this release knows the reason code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

impl Why {
    /// Escapes a reason and message from a status, and looks up the remedy.
    pub(super) fn new(reason: &str, message: &str) -> Self {
        let known = Reason::from_code(reason);
        let remedy = known.map(|known| known.remedy().to_owned());
        Self {
            reason: text::plain(reason),
            message: text::plain(message),
            remedy,
        }
    }

    /// Reads the reason and message of a condition.
    pub(super) fn of_condition(condition: &Value) -> Self {
        let of = |name| condition[name].as_str().unwrap_or_default();
        Self::new(of("reason"), of("message"))
    }

    /// Replaces the remedy of a pause during a recovery, because to end that pause could start an empty broker.
    pub(super) fn heed_recovery(&mut self, cluster: &Value) {
        if self.reason == Reason::Paused.as_str()
            && let Ok(typed) = lenient::read(cluster.clone())
            && let Some(record) = unswitched_recovery(&typed)
        {
            let namespace = namespace_of(cluster);
            let command = record
                .request
                .command(&format!("{} -n {namespace}", name_of(cluster)));
            self.remedy = Some(text::plain(&format!("Finish the recovery: {command}")));
        }
    }

    /// Returns the remedy, unless there is nothing to do or the message already has it.
    pub(super) fn remedy_to_add(&self) -> Option<&str> {
        self.remedy.as_deref().filter(|remedy| {
            !remedy.starts_with("Nothing to do")
                && !self.message.contains(remedy.trim_end_matches('.'))
        })
    }

    /// The reason for an object whose newest spec the operator has not observed.
    pub(super) fn unseen() -> Self {
        Self {
            reason: "NotSeenYet".to_owned(),
            message: "the operator has not processed the newest spec yet".to_owned(),
            remedy: Some(
                "Wait a moment; if it persists, see whether the operator runs and watches this namespace.".to_owned(),
            ),
        }
    }
}
