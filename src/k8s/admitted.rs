//! The pod template of a StatefulSet as an admission policy has rewritten it.
//!
//! A new policy rewrites the template at the next write, whatever that write is for, and the pods then
//! seem outdated. Only the response to our own write tells such a rewrite from an edit, so it is recorded.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::compare::{contains, hash};
use crate::annotations::{self, Annotation, Annotations, Json};

#[derive(Serialize, Deserialize)]
pub(crate) struct Admitted {
    /// The hash of the live template. Any later change of it makes this record invalid.
    template: String,
    /// The uids of the pods that differ from it only by rewrites.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pods: BTreeSet<String>,
}

impl Admitted {
    pub(crate) const ANNOTATION: Annotation<Json<Self>> = annotations::ADMITTED.holding();

    /// Returns the record of a workload, if that still has the recorded template.
    pub(crate) fn of(live: &Value) -> Option<Self> {
        let recorded = live["metadata"]["annotations"].load(Self::ANNOTATION)?;
        (recorded.template == hash(&live["spec"]["template"])).then_some(recorded)
    }

    /// Returns the record that `stored` lacks. `unchanged` is the workload before the write, if we sent
    /// its template back as it was. The `current` pods then stay up to date.
    pub(crate) fn after_write(
        desired: &Value,
        unchanged: Option<&Value>,
        stored: &Value,
        current: impl Iterator<Item = String>,
    ) -> Option<Self> {
        // Like the cached copy, this lacks the fields that are newer than our types.
        let template = &json!(PodTemplateSpec::deserialize(&stored["spec"]["template"]).ok()?);
        let is_rewritten = match unchanged {
            Some(before) => before["spec"]["template"] != *template,
            None => !contains(&desired["spec"]["template"], template),
        };
        let template = hash(template);
        let recorded = stored["metadata"]["annotations"].load(Self::ANNOTATION);
        (is_rewritten && recorded.is_none_or(|it| it.template != template)).then(|| Self {
            template,
            pods: current.filter(|_| unchanged.is_some()).collect(),
        })
    }
}
