//! Reads the result of the check that runs before a single broker starts.

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Pod;
use rivven_contract::volume_check::{BLANK_VOLUME, Files, Summary};

use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::names;

/// Returns the summary of the check, and when the check ended.
pub(crate) fn result(broker: &Pod) -> Option<(Summary, DateTime<Utc>)> {
    let state = pod::container_status(broker, names::CHECK_CONTAINER)?
        .state
        .as_ref()?;
    let end = state.terminated.as_ref().filter(|end| end.exit_code == 0)?;
    // The kubelet loses the message if the container is removed, which says nothing about the check.
    let result = serde_json::from_str(end.message.as_ref()?).unwrap_or_else(|_| Summary {
        failed: Some("its result cannot be read".to_owned()),
        ..Summary::default()
    });
    Some((result, pod::time(end.finished_at.as_ref()?)))
}

/// Returns true if a pod starts no broker, because its volume is blank.
pub(crate) fn refuses_volume(broker: &Pod) -> bool {
    let has_refused = |name| {
        let exit = pod::container_facts(broker, name).last_exit;
        exit.is_some_and(|it| it.code == i32::from(BLANK_VOLUME))
    };
    // The last exit of the launcher stays in the status when a later attempt has started the broker.
    let status = pod::container_status(broker, names::CONTAINER);
    let has_started = status.is_some_and(|it| it.ready || it.started == Some(true));
    !has_started && (has_refused(names::CHECK_CONTAINER) || has_refused(names::CONTAINER))
}

pub(crate) fn describe_closed(files: &Files) -> Option<String> {
    let more = (files.more > 0).then(|| {
        format!(
            "{} more in the log of container {}",
            files.more,
            names::CHECK_CONTAINER
        )
    });
    let all: Vec<_> = files
        .closed
        .iter()
        .map(|it| sanitize(it, &[]))
        .chain(more)
        .collect();
    (!all.is_empty()).then(|| format!("these topics: {}", all.join(", ")))
}
