//! Chooses the generation, the images and the optional containers of a pod.

use super::generation::{Feature, Generation};
use super::history::History;
use super::inputs::Inputs;
use super::revision::{Need, Optional, PodOptions, Revision};
use super::workload::Workload;
use crate::reconcile::Group;
use crate::status::Reason;

/// Changes the recorded revisions if a sidecar keeps the pod from starting: an old image is replaced, a failing
/// launcher is taken out, and the volume check is skipped if a person asks for that. The changed template replaces
/// the pod, as it does any pod that is down.
pub(super) fn repair_start<R: Revision>(history: &mut History<R>, inputs: &Inputs<'_>) {
    let (Some(accepted), Some(pod), Some(set)) =
        (&history.accepted, &inputs.start.broker, inputs.set)
    else {
        return;
    };
    // The pod of an earlier template says nothing about this one.
    if pod.ready || set.update_revision.as_ref() != Some(&pod.revision) {
        return;
    }
    if let Some(image) = inputs.image
        && accepted.options().outdated_image(image).is_some()
        && inputs.start.cannot_pull_sidecars(inputs.now)
    {
        for options in rendered(history).map(Revision::options_mut) {
            options.replace_images(image);
            // An older generation stays, because it is part of the name of a halted rollout.
            options.generation = options.generation.min(Generation::NEWEST);
        }
        return;
    }
    let (part, why) = if inputs.skips_check_of == Some(&pod.uid) {
        (Optional::Check, "a person has skipped it".to_owned())
    } else if let Some(why) = inputs.start.launcher_fault(inputs.now) {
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
pub(super) fn restore_safeguards<R: Revision>(history: &mut History<R>, inputs: &Inputs<'_>) {
    let (Some(accepted), Some(image), Some(set), None) =
        (&history.accepted, inputs.image, inputs.set, &history.halt)
    else {
        return;
    };
    if !accepted.lacks_safeguard() || accepted.options().is_of_a_newer_operator() {
        return;
    }
    let pod = inputs.start.broker.as_ref().filter(|it| !it.terminating);
    let mut next = accepted.clone();
    match (&accepted.options().unprotected_pod, pod) {
        (Some(uid), Some(pod)) if *uid == pod.uid => return,
        // The second case is a pod that has started while the operator was down.
        (recorded, Some(pod)) if recorded.is_none() || pod.ready || inputs.start.has_served => {
            // The pod whose check is skipped has an earlier revision, or the same until the template is written.
            let is_current = set.update_revision.as_ref() == Some(&pod.revision);
            if !is_current || inputs.skips_check_of == Some(&pod.uid) {
                return;
            }
            next.options_mut().unprotected_pod = Some(pod.uid.clone());
        }
        (None, _) => return,
        (Some(_), _) => {
            *next.options_mut() = PodOptions::newest();
            next = next.with_image(image);
        }
    }
    // Otherwise a sidecar that fails again would roll the pod back to the one without it.
    if history.last_good == history.accepted {
        history.last_good = Some(next.clone());
    }
    history.accepted = Some(next);
}

/// Returns the revisions that the template is rendered from. After a rollback, that includes the last good one.
fn rendered<R>(history: &mut History<R>) -> impl Iterator<Item = &mut R> {
    let last_good = history
        .last_good
        .as_mut()
        .filter(|_| history.halt.is_some());
    history.accepted.iter_mut().chain(last_good)
}

/// The only broker is killed at its start, perhaps because its write-ahead log was not trimmed. With the
/// newest trimmer, it is killed for a reason that a new template would not fix.
fn needs_repair<R: Revision>(accepted: &R, inputs: &Inputs<'_>) -> bool {
    let options = accepted.options();
    let is_newest = options.generation >= Generation::NEWEST
        && options.trimmer_image.as_deref() == inputs.image;
    let is_killed = inputs
        .start
        .broker
        .as_ref()
        .is_some_and(crate::facts::Pod::is_killed_at_start);
    is_killed && !is_newest && accepted.needs().trimmer != Need::No
}

fn is_stopped(inputs: &Inputs<'_>) -> bool {
    inputs.set.is_some_and(|set| set.replicas == 0)
}

/// Returns the requested spec with the pod options that its pods would have. Running pods keep theirs until
/// something else changes the template, and then get the newest, so an operator upgrade restarts nothing.
pub(super) fn of_requested<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    requested: &W::Revision,
    inputs: &Inputs<'_>,
) -> W::Revision {
    let accepted = history.accepted.as_ref();
    let running_image = accepted
        .map(Revision::options)
        .and_then(|it| it.proxy_image.as_ref().or(it.trimmer_image.as_ref()));
    let mut newest = requested.with_generation(Generation::NEWEST);
    if let Some(image) = inputs.image.or(running_image.map(String::as_str)) {
        newest = newest.with_image(image);
    }
    // An operator upgrade must not retry a halted rollout.
    if let Some(halt) = &history.halt {
        let all = Generation::all().map(|it| newest.with_generation(it));
        // Its pod may still recover, and must then keep the containers that it has.
        let tried = accepted.filter(|it| workload.rollout_id(it) == halt.template);
        if let Some(halted) = all
            .chain(tried.map(|it| with_options_of(&newest, it)))
            .filter(|it| workload.rollout_id(it) == halt.template)
            .last()
        {
            return halted;
        }
    }
    let Some(accepted) = accepted.filter(|it| !is_stopped(inputs) && !needs_repair(*it, inputs))
    else {
        return newest;
    };
    let mut kept = with_options_of(&newest, accepted);
    if workload.restarts(accepted, &kept) || !Group::Containers.is_on(Reason::PodsOutdated) {
        return newest;
    }
    // Without a live template, a newer operator's generation cannot be kept.
    if inputs.set.is_none() && kept.options().is_of_a_newer_operator() {
        kept.options_mut().generation = Generation::NEWEST;
    }
    kept
}

fn with_options_of<R: Revision>(newest: &R, accepted: &R) -> R {
    let needs = newest.needs();
    // A missing proxy otherwise counts as left out, and would not return when the opt-out is removed.
    let has_opted_out =
        accepted.needs().has_opted_out && accepted.options().generation.has(Feature::Workarounds);
    let mut options = accepted.options().clone();
    if needs.proxy == Need::No || has_opted_out {
        options
            .proxy_image
            .clone_from(&newest.options().proxy_image);
    }
    // A trimmer that was left out returns when the spec begins to ask for it.
    let is_asked = needs.trimmer == Need::Required && accepted.needs().trimmer != Need::Required;
    if is_asked && options.trimmer_image.is_none() {
        options
            .trimmer_image
            .clone_from(&newest.options().trimmer_image);
    }
    options.trimmer_image.take_if(|_| needs.trimmer == Need::No);
    options.check_image.take_if(|_| !needs.check);
    let mut kept = newest.clone();
    *kept.options_mut() = options;
    kept
}

/// Returns what runs while the requested spec is refused. That gets no check, so it stays as it is,
/// unless the broker needs the newest trimmer to start at all.
pub(super) fn of_kept<R: Revision>(accepted: &R, inputs: &Inputs<'_>) -> R {
    let mut kept = accepted.clone();
    if needs_repair(accepted, inputs) {
        let options = kept.options_mut();
        options.generation = Generation::NEWEST;
        if let Some(image) = inputs.image {
            options.trimmer_image = Some(image.to_owned());
            // An older image lacks what the newer template asks of it.
            options.replace_images(image);
        }
    } else if inputs.set.is_none() && kept.options().is_of_a_newer_operator() {
        kept.options_mut().generation = Generation::NEWEST;
    }
    kept
}
