//! Reads the users and rules, and builds the access Secret: the policy, and what the operator needs to
//! build it again.

use rivven_broker_client::access::{Mode, Policy, hash};
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::files;
use super::policy::Collector;
use crate::api::{AuthMechanism, RivvenCluster};
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::ownership::compare_object;
use crate::k8s::secret::{Texts, opaque};
use crate::k8s::write::apply::random_hex;
use crate::memory::{Access, Memory};
use crate::names;
use crate::reconcile::Context;
use crate::shared::accepted_spec::inherited_metadata;
use crate::shared::access::state::{SEED_KEY, accepted_auth, derive};

pub(super) struct Desired {
    /// The Secret without its content.
    pub object: Value,
    pub policy: String,
    /// The other keys.
    pub data: Texts,
}

impl Desired {
    pub(super) fn is_written(&self, memory: &Memory, uid: &str, access: &Access) -> bool {
        let written = access.written.as_ref().filter(|_| access.is_intact);
        written.is_some_and(|it| it.hash == hash(self.policy.as_bytes()) && it.data == self.data)
            && compare_object(memory, &self.object, access.live.as_deref(), uid)
                != Presence::Drifted
    }
}

/// Also records in `access` what could not be rendered.
pub(super) async fn secret(
    ctx: &Context,
    cluster: &RivvenCluster,
    access: &mut Access,
) -> Result<Desired, String> {
    let (caches, key) = (&ctx.observer.caches, ObjectKey::of(cluster));
    let written = access.written.clone();
    let mut data = match &written {
        Some(written) => written.data.clone(),
        None => [(
            SEED_KEY.to_owned(),
            random_hex().map_err(|error| error.to_string())?,
        )]
        .into(),
    };
    let mut policy = match (accepted_auth(caches, key), &written) {
        (Some(auth), _) => {
            let problems = files::update(ctx, key, &auth, &mut data).await;
            access.lacks_file = !problems.is_empty();
            access.problems.extend(problems);
            Policy {
                mode: if auth.is_audited() {
                    Mode::Audit
                } else {
                    Mode::Enforce
                },
                rules: auth.has_rules() && !auth.audits_rules(),
                audit_rules: auth.has_rules() && auth.audits_rules(),
                certificates: auth.mechanism == Some(AuthMechanism::Mtls),
                ..Policy::default()
            }
        }
        // The spec no longer has logins, and the proxy keeps its settings until the restart.
        (None, Some(written)) => Policy {
            mode: written.policy.mode,
            rules: written.policy.rules,
            audit_rules: written.policy.audit_rules,
            certificates: written.policy.certificates,
            ..Policy::default()
        },
        (None, None) => Policy {
            rules: true,
            ..Policy::default()
        },
    };
    let seed = data.get(SEED_KEY).cloned().unwrap_or_default();
    policy.key = hash(&derive(&seed, "proxy"));

    let none = Policy::default();
    let before = written.as_ref().map_or(&none, |it| &it.policy);
    let mut collector = Collector::new(&ctx.observer, cluster, before, &seed, data);
    collector.add_logins().await;
    if policy.rules || policy.audit_rules {
        collector.add_topics().await;
        if policy.certificates {
            collector.add_certificates().await;
        }
    }
    let data = collector.finish(&mut policy, access);

    let inherited = inherited_metadata(caches, key).unwrap_or_default();
    let owner = Owner::of("RivvenCluster", key, &inherited);
    let metadata = metadata::of(
        &owner,
        &names::access_secret(key.name),
        &names::labels(key.name),
    );
    Ok(Desired {
        object: opaque(metadata),
        policy: serde_json::to_string(&policy).map_err(|error| error.to_string())?,
        data,
    })
}
