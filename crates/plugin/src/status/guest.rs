//! The objects of a namespace whose cluster is in another one, which their owner may not be able to read.

use std::fmt::Write;

use rivven_fsm::Kind;
use rivven_operator::api::{ByteCount, GrantedRights, NamespaceQuota, Quota, RivvenUserStatus};
use serde::Serialize;
use serde_json::Value;

use crate::guest::cluster_of;
use crate::server::{DEPENDENTS, name_of};
use crate::text::{Cell, bytes, count, plain, table, wrapped};

/// An object on the cluster of another namespace.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GuestObject {
    kind: &'static str,
    name: String,
    /// `NAMESPACE/NAME`
    cluster: String,
    phase: Option<String>,
    reason: Option<String>,
    /// Only a user has these.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rights: Vec<GrantedRights>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<Quota>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace_quota: Option<NamespaceQuota>,
}

/// Selects the objects of `namespace` that refer to a cluster elsewhere. `lists` has the order of [`DEPENDENTS`].
pub fn objects(namespace: &str, lists: [&[Value]; DEPENDENTS.len()]) -> Vec<GuestObject> {
    let mut all = Vec::new();
    for (kind, list) in DEPENDENTS.into_iter().zip(lists) {
        for object in list
            .iter()
            .filter(|it| it["metadata"]["namespace"] == namespace)
        {
            let ((home, cluster), status) = (cluster_of(object), &object["status"]);
            if home == namespace {
                continue;
            }
            let user = (kind == Kind::User).then(|| serde_json::from_value(status.clone()).ok());
            let user: RivvenUserStatus = user.flatten().unwrap_or_default();
            all.push(GuestObject {
                kind: kind.as_str(),
                name: plain(name_of(object)),
                cluster: plain(&format!("{home}/{cluster}")),
                phase: status["phase"].as_str().map(plain),
                reason: status["reason"].as_str().map(plain),
                message: user.message.as_deref().map(plain),
                rights: user.rights,
                quota: user.quota,
                namespace_quota: user.namespace_quota,
            });
        }
    }
    all
}

/// Renders a row for each object, and then the rights and quotas of each user.
pub fn draw(objects: &[GuestObject], width: usize) -> String {
    let row = |it: &GuestObject| {
        let [phase, reason] = [&it.phase, &it.reason].map(|it| it.as_deref().unwrap_or("-"));
        [it.kind, &it.name, &it.cluster, phase, reason]
            .map(Cell::from)
            .to_vec()
    };
    let rows: Vec<_> = objects.iter().map(row).collect();
    let mut screen = table(
        0,
        &["KIND", "NAME", "CLUSTER", "PHASE", "REASON"],
        &rows,
        width,
    );
    for user in objects.iter().filter(|it| it.kind == Kind::User.as_str()) {
        let _ = writeln!(screen, "\nUser {}", user.name);
        screen.extend(
            user.message
                .iter()
                .map(|it| wrapped("  Status     ", it, width)),
        );
        if user.rights.is_empty() {
            screen.push_str("  May        nothing\n");
        }
        for GrantedRights {
            resource,
            operations,
        } in &user.rights
        {
            let right = format!("{} {resource}", operations.join(", "));
            screen.push_str(&wrapped("  May        ", &plain(&right), width));
        }
        for (title, quota) in [
            ("  Quota      ", user.quota),
            ("  Namespace  ", user.namespace_quota.map(|it| it.traffic)),
        ] {
            screen.extend(quota.map(|it| wrapped(title, &describe(it), width)));
        }
        let storage = user.namespace_quota.and_then(describe_storage);
        screen.extend(storage.map(|it| wrapped("  Topics     ", &it, width)));
    }
    screen
}

fn describe_storage(quota: NamespaceQuota) -> Option<String> {
    let size = quota
        .storage_bytes
        .map(|it| format!(", and store up to {}", bytes(it.0)));
    Some(format!(
        "have up to {}{}",
        count(quota.partitions?, "partition"),
        size.unwrap_or_default()
    ))
}

fn describe(quota: Quota) -> String {
    let limit = |limit: Option<ByteCount>| {
        limit.map_or_else(
            || "without a limit".to_owned(),
            |it| format!("up to {}/s", bytes(it.0)),
        )
    };
    format!(
        "produces {}, and consumes {}",
        limit(quota.produce_bytes_per_second),
        limit(quota.consume_bytes_per_second)
    )
}
