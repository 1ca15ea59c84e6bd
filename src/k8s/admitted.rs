//! The pod template of a StatefulSet as an admission policy has rewritten it.
//!
//! A new policy rewrites the template at the next write, whatever that write is for, and the pods then
//! seem outdated. Only the response to our own write tells such a rewrite from an edit, so it is recorded.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::compare::{contains, hash};
use super::stateful_set::template;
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
    pub(crate) fn of(live: &StatefulSet) -> Option<Self> {
        let recorded = live.metadata.load(Self::ANNOTATION)?;
        (recorded.template == hash(&json!(template(live)))).then_some(recorded)
    }

    /// Returns the record that `stored` lacks. `unchanged` is the workload before the write, if we sent
    /// its template back as it was. The `current` pods then stay up to date.
    pub(crate) fn after_write(
        desired: &StatefulSet,
        unchanged: Option<&StatefulSet>,
        stored: &StatefulSet,
        current: impl Iterator<Item = String>,
    ) -> Option<Self> {
        let admitted = json!(template(stored)?);
        let is_rewritten = match unchanged {
            Some(before) => template(before) != template(stored),
            None => !contains(&json!(template(desired)), &admitted),
        };
        let template = hash(&admitted);
        let recorded = stored.metadata.load(Self::ANNOTATION);
        (is_rewritten && recorded.is_none_or(|it| it.template != template)).then(|| Self {
            template,
            pods: current.filter(|_| unchanged.is_some()).collect(),
        })
    }
}
