//! Brings the records of an object up to date before it is observed: restores lost ones, and erases confirmed ones.

use kube::ResourceExt;
use rivven_fsm::status::Record;
use serde_json::{Value, json};
use tracing::warn;

use super::context::Context;
use super::reconciler::Reconciler;
use super::report::log_name;
use crate::annotations::{self, Annotations};
use crate::k8s::remembered::{self, confirmed_losses, record_id};

/// Updates the object in memory, and returns the annotations that must be written.
pub(super) fn update<K: Reconciler>(ctx: &Context, object: &mut K) -> Option<Value> {
    let mut changes = object.lost_records(&ctx.observer.caches);
    for record in Record::ALL {
        let id = record_id(object.meta(), record);
        if id.is_some_and(|id| confirmed_losses(object.meta()).any(|it| it == id)) {
            changes.set_text(annotations::key_of(record), None);
        }
    }
    remembered::update(K::KIND.as_str(), object.meta_mut(), &changes, ctx.now())
}

/// Like [`update`], and writes the annotations. A failure stops nothing, because the status keeps the records too.
pub(super) async fn write_back<K: Reconciler>(ctx: &Context, object: &mut K) {
    let Some(annotations) = update(ctx, object) else {
        return;
    };
    if object.meta().deletion_timestamp.is_some() || ctx.executor.ensure_leader().is_err() {
        return;
    }
    let metadata =
        json!({ "resourceVersion": object.resource_version(), "annotations": annotations });
    match Box::pin(ctx.executor.write_metadata(object, metadata)).await {
        Ok(()) => ctx.record_write(object.meta()),
        Err(error) if error.is_fault() => {
            warn!(object = %log_name(K::KIND, object.meta()), outcome = %format_args!("the annotations were not restored: {error}"));
        }
        Err(_) => {}
    }
}
