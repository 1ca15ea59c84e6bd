//! Writing the status: only if it differs, with true transition times, and gone fields taken away.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use kube::Resource;
use kube::api::{Patch, PatchParams};
use kube::core::Request;
use rivven_fsm::Decision;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::error::StepError;
use super::executor::Executor;
use crate::k8s::caches::shallow::Shallow;

/// How many characters a text in a status has at most. The API server refuses an object of more than
/// 1.5 MiB, and then no step is run: they follow the status that tells of them.
const LONGEST: usize = 4096;

/// Kubernetes' form of a time, to the second as it keeps it.
pub fn kubernetes_time(now: DateTime<Utc>) -> Time {
    Time(k8s_openapi::jiff::Timestamp::from_second(now.timestamp().max(0)).unwrap_or_default())
}

/// The conditions to record: those decided, and the one that tells tools what to wait for. Each has
/// the transition time that it had while its status stays the same. A condition that is decided no
/// more is dropped.
pub fn conditions<S>(
    decision: &Decision<S>,
    before: &[Condition],
    generation: Option<i64>,
    now: &Time,
) -> Vec<Condition> {
    let unfinished = decision.unfinished();
    decision
        .conditions
        .iter()
        .chain(&unfinished)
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
    /// Writes the status if it differs from the one that was read. Returns the object's metadata
    /// after that, if it was written: a step that follows must not be refused for this very write.
    ///
    /// The patch names the object's uid: a status must not land on an object of the same name made
    /// since. It names the version that was looked at as well: an API server that has not caught up
    /// shows a new process the past, and a phase decided from it must not replace a later one
    /// ([`StepError::Moved`]).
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
            status.map(shortened)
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
        // The answer need not be readable as its type: a malformed object is told so here too.
        let written: Shallow = self.client.request(request).await?;
        Ok(Some(written.metadata()))
    }
}

/// The status with each text cut to what a person reads. What is remembered is for the operator, and
/// of no use in part.
fn shortened(status: Value) -> Value {
    match status {
        Value::String(text) => match text.char_indices().nth(LONGEST) {
            Some((end, _)) => format!("{} …", &text[..end]).into(),
            None => text.into(),
        },
        Value::Array(items) => items.into_iter().map(shortened).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, field)| match name.as_str() {
                "remembered" => (name, field),
                _ => (name, shortened(field)),
            })
            .collect(),
        other => other,
    }
}

/// The JSON merge patch (RFC 7386) that makes `after` of `before`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_as_long_as_a_person_reads() {
        let long = "ä".repeat(LONGEST + 1);
        let status = shortened(
            json!({ "conditions": [{ "message": long }], "message": "short", "remembered": { "a": long } }),
        );
        let cut = status["conditions"][0]["message"].as_str().unwrap();
        assert_eq!(cut.chars().count(), LONGEST + 2);
        assert_eq!(status["message"], "short");
        assert_eq!(status["remembered"]["a"], long, "it is read back");
    }

    #[test]
    fn the_patch_holds_changes_only_and_takes_away_what_is_gone() {
        let before = json!({"a": 1, "b": {"x": 1, "y": 2}, "c": [1], "d": "gone"});
        let after = json!({"a": 1, "b": {"x": 1, "y": 3}, "c": [1, 2], "e": null});
        assert_eq!(
            merge_patch(&before, &after),
            json!({"b": {"y": 3}, "c": [1, 2], "d": null})
        );
        assert_eq!(merge_patch(&after, &after), json!({}));
    }
}
