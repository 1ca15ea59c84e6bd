//! Writes a status if it has changed, keeps transition times, and removes obsolete fields.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use kube::Resource;
use kube::api::{Patch, PatchParams};
use kube::core::Request;
use rivven_fsm::status::Status;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::error::StepError;
use super::executor::Executor;
use crate::k8s::caches::shallow::Shallow;
use crate::k8s::status::CommonStatus;

/// The maximum length of a string in a status. The API server rejects objects over 1.5 MiB, and
/// then no step would run, because the status is written first.
const MAX_CHARS: usize = 4096;

/// Converts a time to Kubernetes' type, truncated to seconds.
pub fn kubernetes_time(now: DateTime<Utc>) -> Time {
    Time(k8s_openapi::jiff::Timestamp::from_second(now.timestamp().max(0)).unwrap_or_default())
}

/// Returns the decided conditions, and drops all others. Each keeps its transition time while its status is unchanged.
pub(crate) fn conditions(
    status: &Status,
    before: &[Condition],
    generation: Option<i64>,
    now: &Time,
) -> Vec<Condition> {
    status
        .conditions()
        .iter()
        .map(|decided| {
            let kept = before.iter().find(|old| {
                old.type_ == decided.kind.as_str() && old.status == decided.status.as_str()
            });
            Condition {
                type_: decided.kind.as_str().to_owned(),
                status: decided.status.as_str().to_owned(),
                reason: decided.reason.as_str().to_owned(),
                message: decided.message.clone(),
                observed_generation: generation,
                last_transition_time: kept
                    .map_or_else(|| now.clone(), |old| old.last_transition_time.clone()),
            }
        })
        .collect()
}

impl Executor {
    /// Writes the status if it has changed, and then returns the new metadata, so that the next
    /// step does not conflict with this write.
    ///
    /// The patch carries the uid, so that it cannot apply to a recreated object. It also carries
    /// the observed version: a lagging API server can give a new process stale data, and a phase
    /// decided from that must not replace a later one (`StepError::Moved`).
    pub async fn write_status<K>(
        &self,
        meta: &ObjectMeta,
        before: &impl Serialize,
        after: &impl Serialize,
    ) -> Result<Option<ObjectMeta>, StepError>
    where
        K: Resource<DynamicType = ()>,
    {
        let value = |status: Result<Value, serde_json::Error>| {
            let status = status.map_err(|error| StepError::Internal(error.to_string()));
            status.map(truncated)
        };
        let changes = merge_patch(
            &value(serde_json::to_value(before))?,
            &value(serde_json::to_value(after))?,
        );
        if changes.as_object().is_none_or(Map::is_empty) {
            return Ok(None);
        }
        self.ensure_leader()?;
        let patch = json!({ "metadata": { "uid": meta.uid, "resourceVersion": meta.resource_version }, "status": changes });
        let name = meta.name.as_deref().unwrap_or_default();
        let request = Request::new(K::url_path(&(), meta.namespace.as_deref()))
            .patch_subresource(
                "status",
                name,
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .map_err(kube::Error::BuildRequest)?;
        // The response is untyped, because malformed objects get a status too.
        let written: Shallow = self.client.request(request).await?;
        Ok(Some(written.metadata()))
    }
}

/// Truncates each string, except in `remembered`, which the operator reads back.
fn truncated(status: Value) -> Value {
    match status {
        Value::String(text) => match text.char_indices().nth(MAX_CHARS) {
            Some((end, _)) => format!("{} …", &text[..end]).into(),
            None => text.into(),
        },
        Value::Array(items) => items.into_iter().map(truncated).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, field)| match name.as_str() {
                "remembered" => (name, field),
                _ => (name, truncated(field)),
            })
            .collect(),
        other => other,
    }
}

/// Returns the JSON merge patch (RFC 7386) from `before` to `after`.
fn merge_patch(before: &Value, after: &Value) -> Value {
    let (Value::Object(before), Value::Object(after)) = (before, after) else {
        return after.clone();
    };
    let gone = before
        .iter()
        .filter(|(key, value)| !value.is_null() && after.get(*key).is_none_or(Value::is_null))
        .map(|(key, _)| (key.clone(), Value::Null));
    let changed = after
        .iter()
        .filter(|(_, value)| !value.is_null())
        .filter_map(|(key, value)| match before.get(key) {
            Some(old) if old == value => None,
            Some(old) => Some((key.clone(), merge_patch(old, value))),
            None => Some((key.clone(), value.clone())),
        });
    Value::Object(gone.chain(changed).collect())
}

pub(crate) fn percent(done: u8) -> String {
    format!("{done}%")
}

pub(crate) fn new_conditions(
    object: &impl CommonStatus,
    status: &Status,
    now: DateTime<Utc>,
) -> Vec<Condition> {
    let (before, generation) = (object.conditions(), object.meta().generation);
    conditions(status, before, generation, &kubernetes_time(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_status_messages_are_truncated() {
        let long = "ä".repeat(MAX_CHARS + 1);
        let status = truncated(
            json!({ "conditions": [{ "message": long }], "message": "short", "remembered": { "a": long } }),
        );
        let cut = status["conditions"][0]["message"].as_str().unwrap();
        assert_eq!(cut.chars().count(), MAX_CHARS + 2);
        assert_eq!(status["message"], "short");
        assert_eq!(status["remembered"]["a"], long, "it is read back");
    }

    #[test]
    fn merge_patch_has_only_changes_and_removals() {
        let before = json!({"a": 1, "b": {"x": 1, "y": 2}, "c": [1], "d": "gone"});
        let after = json!({"a": 1, "b": {"x": 1, "y": 3}, "c": [1, 2], "e": null});
        assert_eq!(
            merge_patch(&before, &after),
            json!({"b": {"y": 3}, "c": [1, 2], "d": null})
        );
        assert_eq!(merge_patch(&after, &after), json!({}));
    }
}
