//! Chooses the generation, the images and the optional containers of a pod.

use super::generation::{Feature, Generation};
use super::history::History;
use super::inputs::Facts;
use super::revision::{Need, Optional, Revision, Variant};
use super::workload::Workload;
use crate::guard::is_on;
use crate::reason::Reason;

/// Changes the recorded revisions if a sidecar keeps the pod from starting: an old image is replaced, a failing
/// launcher is taken out, and the volume check is skipped if a person asks for that. The changed template replaces
/// the pod, as it does any pod that is down.
pub(super) fn repair_start<R: Revision>(history: &mut History<R>, facts: &Facts<'_>) {
    let (Some(accepted), Some(pod), Some(set)) =
        (&history.accepted, &facts.start.broker, facts.set)
    else {
        return;
    };
    // The pod of an earlier template says nothing about this one.
    if pod.ready || set.update_revision.as_ref() != Some(&pod.revision) {
        return;
    }
    if let Some(image) = facts.image
        && accepted.variant().outdated_image(image).is_some()
        && facts.start.cannot_pull_sidecars(facts.now)
    {
        for variant in rendered(history).map(Revision::variant_mut) {
            variant.replace_images(image);
            // An older generation stays, because it is part of the name of a halted rollout.
            variant.generation = variant.generation.min(Generation::NEWEST);
        }
        return;
    }
    let (part, why) = if facts.skips_check_of == Some(&pod.uid) {
        (Optional::Check, "a person has skipped it".to_owned())
    } else if let Some(why) = facts.start.launcher_fault(facts.now) {
        (Optional::Launcher, why)
    } else {
        return;
    };
    for revision in rendered(history) {
        *revision = revision.without(&[part], &why);
    }
}

/// A template without the proxy or the volume check lasts for one pod. That pod keeps running, and the next one
/// gets the newest template. A rollback keeps its template, because it must return to the pod that has worked.
pub(super) fn restore_safeguards<R: Revision>(history: &mut History<R>, facts: &Facts<'_>) {
    let (Some(accepted), Some(image), Some(set), None) =
        (&history.accepted, facts.image, facts.set, &history.halt)
    else {
        return;
    };
    if !accepted.lacks_safeguard() || accepted.variant().is_of_a_newer_operator() {
        return;
    }
    let pod = facts.start.broker.as_ref().filter(|it| !it.terminating);
    let mut next = accepted.clone();
    match (&accepted.variant().unprotected_pod, pod) {
        (Some(uid), Some(pod)) if *uid == pod.uid => return,
        // The second case is a pod that has started while the operator was down.
        (recorded, Some(pod)) if recorded.is_none() || pod.ready || facts.start.has_served => {
            // The pod whose check is skipped has an earlier revision, or the same until the template is written.
            let is_current = set.update_revision.as_ref() == Some(&pod.revision);
            if !is_current || facts.skips_check_of == Some(&pod.uid) {
                return;
            }
            next.variant_mut().unprotected_pod = Some(pod.uid.clone());
        }
        (None, _) => return,
        (Some(_), _) => {
            *next.variant_mut() = Variant::newest();
            next = next.with_image(image);
        }
    }
    // Otherwise a sidecar that fails again would roll the pod back to the one without it.
    if history.proven == history.accepted {
        history.proven = Some(next.clone());
    }
    history.accepted = Some(next);
}

/// Returns the revisions that the template is rendered from. After a rollback, that includes the proven one.
fn rendered<R>(history: &mut History<R>) -> impl Iterator<Item = &mut R> {
    let proven = history.proven.as_mut().filter(|_| history.halt.is_some());
    history.accepted.iter_mut().chain(proven)
}

/// The only broker is killed at its start, perhaps because its write-ahead log was not trimmed. With the
/// newest trimmer, it is killed for a reason that a new template would not fix.
fn needs_repair<R: Revision>(accepted: &R, facts: &Facts<'_>) -> bool {
    let variant = accepted.variant();
    let is_newest =
        variant.generation >= Generation::NEWEST && variant.trimmer_image.as_deref() == facts.image;
    let is_killed = facts
        .start
        .broker
        .as_ref()
        .is_some_and(crate::facts::Pod::is_killed_at_start);
    is_killed && !is_newest && accepted.needs().trimmer != Need::No
}

fn is_stopped(facts: &Facts<'_>) -> bool {
    facts.set.is_some_and(|set| set.replicas == 0)
}

/// Returns the requested spec with the variant that its pods would have. Running pods keep theirs until
/// something else changes the template, and then get the newest, so an operator upgrade restarts nothing.
pub(super) fn of_requested<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    requested: &W::Revision,
    facts: &Facts<'_>,
) -> W::Revision {
    let accepted = history.accepted.as_ref();
    let running_image = accepted
        .map(Revision::variant)
        .and_then(|it| it.proxy_image.as_ref().or(it.trimmer_image.as_ref()));
    let mut newest = requested.with_generation(Generation::NEWEST);
    if let Some(image) = facts.image.or(running_image.map(String::as_str)) {
        newest = newest.with_image(image);
    }
    // An operator upgrade must not retry a halted rollout.
    if let Some(halt) = &history.halt {
        let all = Generation::all().map(|it| newest.with_generation(it));
        // Its pod may still recover, and must then keep the containers that it has.
        let tried = accepted.filter(|it| workload.rollout_id(it) == halt.template);
        if let Some(halted) = all
            .chain(tried.map(|it| with_variant_of(&newest, it)))
            .filter(|it| workload.rollout_id(it) == halt.template)
            .last()
        {
            return halted;
        }
    }
    let Some(accepted) = accepted.filter(|it| !is_stopped(facts) && !needs_repair(*it, facts))
    else {
        return newest;
    };
    let mut kept = with_variant_of(&newest, accepted);
    if workload.restarts(accepted, &kept) || !is_on::<Generation>(Reason::PodsOutdated) {
        return newest;
    }
    // Without a live template, a newer operator's generation cannot be kept.
    if facts.set.is_none() && kept.variant().is_of_a_newer_operator() {
        kept.variant_mut().generation = Generation::NEWEST;
    }
    kept
}

fn with_variant_of<R: Revision>(newest: &R, accepted: &R) -> R {
    let needs = newest.needs();
    // A missing proxy otherwise counts as left out, and would not return when the opt-out is removed.
    let has_opted_out =
        accepted.needs().has_opted_out && accepted.variant().generation.has(Feature::Workarounds);
    let mut variant = accepted.variant().clone();
    if needs.proxy == Need::No || has_opted_out {
        variant
            .proxy_image
            .clone_from(&newest.variant().proxy_image);
    }
    // A trimmer that was left out returns when the spec begins to ask for it.
    let is_asked = needs.trimmer == Need::Required && accepted.needs().trimmer != Need::Required;
    if is_asked && variant.trimmer_image.is_none() {
        variant
            .trimmer_image
            .clone_from(&newest.variant().trimmer_image);
    }
    variant.trimmer_image.take_if(|_| needs.trimmer == Need::No);
    variant.check_image.take_if(|_| !needs.check);
    let mut kept = newest.clone();
    *kept.variant_mut() = variant;
    kept
}

/// Returns what runs while the requested spec is refused. That gets no check, so it stays as it is,
/// unless the broker needs the newest trimmer to start at all.
pub(super) fn of_kept<R: Revision>(accepted: &R, facts: &Facts<'_>) -> R {
    let mut kept = accepted.clone();
    if needs_repair(accepted, facts) {
        let variant = kept.variant_mut();
        variant.generation = Generation::NEWEST;
        if let Some(image) = facts.image {
            variant.trimmer_image = Some(image.to_owned());
            // An older image lacks what the newer template asks of it.
            variant.replace_images(image);
        }
    } else if facts.set.is_none() && kept.variant().is_of_a_newer_operator() {
        kept.variant_mut().generation = Generation::NEWEST;
    }
    kept
}
