//! Released functions that take and return objects as JSON.

use serde_json::{Value, json};

use crate::api::backup::RestoreFrom;
use crate::cluster::render::{Input, restore};
use crate::k8s::object::typed;

#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
pub fn purpose(from: &RestoreFrom, set: &Value) -> String {
    restore::fingerprint(from, &typed(set))
}

#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
pub fn volume(input: &Input<'_>, set: &Value, purpose: &str) -> Value {
    json!(restore::volume(input, &typed(set), purpose))
}

#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
pub fn job(input: &Input<'_>, from: &RestoreFrom, set: &Value, claim: &str, image: &str) -> Value {
    let job = restore::job(
        restore::Purpose::NewCluster,
        input,
        from,
        &typed(set),
        claim,
        image,
        None,
    );
    json!(job)
}
