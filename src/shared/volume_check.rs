//! Reads the result of the check that runs before a single broker starts.

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;

use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::names;

/// The exit code with which the check and the launcher refuse a blank volume.
const BLANK_VOLUME: i32 = 66;

/// The termination message of `rivven-wal-trimmer check`.
#[derive(Default, Deserialize)]
pub(crate) struct CheckResult {
    pub repaired: Option<String>,
    pub damaged: Option<String>,
    pub failed: Option<String>,
    pub files: Option<Files>,
    #[serde(skip)]
    pub at: DateTime<Utc>,
}

#[derive(Deserialize)]
pub(crate) struct Files {
    pub limit: u64,
    pub segments: u64,
    /// The topics that the broker runs without, and the number of those whose names did not fit.
    closed: Vec<String>,
    more: u64,
}

pub(crate) fn result(broker: &Pod) -> Option<CheckResult> {
    let state = pod::container_status(broker, names::CHECK_CONTAINER)?
        .state
        .as_ref()?;
    let end = state.terminated.as_ref().filter(|end| end.exit_code == 0)?;
    // The kubelet loses the message if the container is removed, which says nothing about the check.
    let result = serde_json::from_str(end.message.as_ref()?).unwrap_or_else(|_| CheckResult {
        failed: Some("its result cannot be read".to_owned()),
        ..CheckResult::default()
    });
    let at = pod::time(end.finished_at.as_ref()?);
    Some(CheckResult { at, ..result })
}

/// Returns true if a pod starts no broker, because its volume is blank.
pub(crate) fn refuses_volume(broker: &Pod) -> bool {
    let has_refused = |name| {
        let exit = pod::container_facts(broker, name).last_exit;
        exit.is_some_and(|it| it.code == BLANK_VOLUME)
    };
    // The last exit of the launcher stays in the status when a later attempt has started the broker.
    let status = pod::container_status(broker, names::CONTAINER);
    let has_started = status.is_some_and(|it| it.ready || it.started == Some(true));
    !has_started && (has_refused(names::CHECK_CONTAINER) || has_refused(names::CONTAINER))
}

impl Files {
    /// Returns true if a topic that the broker does not list may still be on its volume.
    pub(crate) fn may_have_closed(&self, topic: &str) -> bool {
        self.more > 0 || self.closed.iter().any(|it| it == topic)
    }

    pub(crate) fn describe_closed(&self) -> Option<String> {
        let more = (self.more > 0).then(|| {
            format!(
                "{} more in the log of container {}",
                self.more,
                names::CHECK_CONTAINER
            )
        });
        let all: Vec<_> = self
            .closed
            .iter()
            .map(|it| sanitize(it, &[]))
            .chain(more)
            .collect();
        (!all.is_empty()).then(|| format!("these topics: {}", all.join(", ")))
    }
}
