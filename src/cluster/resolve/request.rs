//! Completes the requested spec, and collects the facts for the choice.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::change::Inputs;
use rivven_fsm::change::request::kept_size;
use rivven_fsm::facts::{self, Container};

use super::default_image;
use crate::annotations::{self, Annotation, Annotations, Text};
use crate::api::quantity::bytes;
use crate::broker::capabilities;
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
    default_image::resolve(&mut revision.spec, live, &known.settings.allowed);
    Request {
        revision,
        kept_size,
    }
}

fn keep_size(live: &LiveCluster<'_>, size: &mut String) -> Option<String> {
    let accepted = live.history.accepted.as_ref()?;
    let before = &accepted.spec.storage.size;
    let kept = kept_size(
        bytes(size)?,
        (bytes(before)?, accepted.options.generation),
        live.provisioned_bytes,
        live.may_correct_storage,
    )?;
    // Another spelling of the accepted size would be a change of the spec.
    let same = (Some(kept) == bytes(before)).then(|| before.clone());
    let least = same.unwrap_or_else(|| facts::quantity(kept));
    let why = format!(
        "storage.size was reduced to {size}, but the volumes have {least} and cannot shrink: set it back; the rest of the spec applies"
    );
    *size = least;
    Some(why)
}

pub(crate) fn facts<'a>(
    known: Known<'a>,
    live: &'a LiveCluster<'_>,
    brokers: &'a [facts::Broker],
    now: DateTime<Utc>,
) -> Inputs<'a> {
    let (requested, all) = (&live.requested, live.cluster.annotations());
    let annotation = |key: Annotation<Text>| all.load(key).map(String::as_str);
    let mut facts = Inputs {
        now,
        image: known.settings.backup_image.as_deref(),
        set: live.stateful_set.as_ref(),
        brokers,
        lacks_pod: live.lacks_pod,
        has_aborted_records: live.has_aborted_records,
        checks_nothing: live.deletion().is_some(),
        was_refused_before_upgrade: was_refused_before_upgrade(live.cluster),
        skips_pod_check: pod_check::is_skipped(live.cluster),
        skipped_image: annotation(annotations::SKIP_IMAGE_CHECK),
        skips_check_of: annotation(annotations::SKIP_VOLUME_CHECK),
        is_version_unknown: requested.spec.replicas > 1
            && capabilities::is_unknown(requested.spec.release())
            && requested.overrides.is_none()
            && !live.cluster.spec.paused,
        ..Inputs::default()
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
