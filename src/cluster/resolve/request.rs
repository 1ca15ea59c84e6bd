//! Completes the requested spec, and collects the facts for the choice.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::change::{Facts, Feature};
use rivven_fsm::cluster::{self as fsm, Container};

use super::default_image;
use crate::annotations::{self, Annotations};
use crate::api::quantity::bytes;
use crate::broker::capabilities;
use crate::cluster::history;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::render::trimmer::LAUNCHER;
use crate::cluster::revision::Revision;
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::names;
use crate::observer::Known;
use crate::shared::accepted_spec::was_refused_before_upgrade;
use crate::shared::pod_check;

pub(crate) struct Request {
    pub revision: Revision,
    /// Why `revision` has a larger `storage.size` than the spec.
    pub kept_size: Option<String>,
}

pub(crate) fn request(known: Known<'_>, live: &LiveCluster<'_>) -> Request {
    let mut revision = live.requested.clone();
    let kept_size = keep_size(live, &mut revision.spec.storage.size);
    // Without its record, the image that a StatefulSet has pulled is unknown.
    if live.own_set().is_none() || live.history.accepted.is_some() {
        let first_pod = live
            .first_pod
            .as_deref()
            .filter(|_| live.is_first_pod)
            .map(pod::facts);
        // While a volume is rescued, only the ConfigMap records the image.
        let copy = live
            .own_map()
            .filter(|_| live.own_set().is_none())
            .map(|it| history::read(&it.metadata));
        let history = copy.as_ref().unwrap_or(&live.history);
        default_image::resolve(
            &mut revision.spec,
            history,
            first_pod.as_ref(),
            &known.settings.allowed,
        );
    }
    Request {
        revision,
        kept_size,
    }
}

/// Volumes cannot shrink, and that must not hold back the rest of a reverted commit.
fn keep_size(live: &LiveCluster<'_>, size: &mut String) -> Option<String> {
    if live.may_correct_storage {
        return None;
    }
    // That status says that the whole spec was refused. To apply it at the upgrade could restart a broker.
    let accepted = live
        .history
        .accepted
        .as_ref()
        .filter(|it| it.variant.generation.has(Feature::VolumeCheck))?;
    let before = &accepted.spec.storage.size;
    let wanted = bytes(size).filter(|it| Some(*it) < bytes(before))?;
    let provisioned = live.provisioned_bytes;
    let least = match provisioned {
        Some(capacity) if capacity <= wanted => return None,
        Some(capacity) if provisioned < bytes(before) => fsm::quantity(capacity),
        _ => before.clone(),
    };
    let why = format!(
        "storage.size was reduced to {size}, but the volumes have {least} and cannot shrink: set it back; the rest of the spec applies"
    );
    *size = least;
    Some(why)
}

pub(crate) fn facts<'a>(
    known: Known<'a>,
    live: &'a LiveCluster<'_>,
    brokers: &'a [fsm::Broker],
    now: DateTime<Utc>,
) -> Facts<'a> {
    let requested = &live.requested;
    let mut facts = Facts {
        now,
        image: known.settings.backup_image.as_deref(),
        set: live.stateful_set.as_ref(),
        brokers,
        lacks_pod: live.lacks_pod,
        has_aborted_records: live.has_aborted_records,
        checks_nothing: live.deletion().is_some(),
        was_refused_before_upgrade: was_refused_before_upgrade(live.cluster),
        skips_pod_check: pod_check::is_skipped(live.cluster),
        skipped_image: live
            .cluster
            .annotations()
            .load(annotations::SKIP_IMAGE_CHECK)
            .map(String::as_str),
        skips_check_of: live
            .cluster
            .annotations()
            .load(annotations::SKIP_VOLUME_CHECK)
            .map(String::as_str),
        is_version_unknown: requested.spec.replicas > 1
            && capabilities::is_unknown(requested.spec.release())
            && requested.overrides.is_none()
            && !live.cluster.spec.paused,
        ..Facts::default()
    };
    if let Some(first) = &live.first_pod {
        // The cause of an omission is recorded in an annotation.
        let container = |name| {
            let mut seen = pod::container_facts(first, name);
            if let Container::Waiting { message, .. } = &mut seen.container {
                *message = sanitize(message, &[]);
            }
            Some(seen)
        };
        facts.start.broker = container(names::CONTAINER);
        facts.start.check = container(names::CHECK_CONTAINER);
        facts.start.proxy = container(names::PROXY_CONTAINER);
        facts.start.launcher = Some(LAUNCHER);
        facts.start.has_served = pod::has_been_ready(first);
    }
    facts
}
