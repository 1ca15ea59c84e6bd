//! Checks that a changed pod can start, before the running one stops for it. With several brokers, a
//! failed rollout halts at the first one instead.

use super::history::History;
use super::inputs::{Answers, Inputs, Query};
use super::pod_check::{DryRun, PodCheck};
use super::revision::{Optional, Revision};
use super::workload::Workload;
use crate::status::Cause;

/// What a pod goes without if Kubernetes refuses it. The most important one comes first.
const OPTIONAL: [Optional; 2] = [Optional::Trimmer, Optional::Launcher];

pub(super) struct Check<'a, W: Workload> {
    pub workload: &'a W,
    pub history: &'a History<W::Revision>,
    pub accepted: &'a W::Revision,
    pub inputs: &'a Inputs<'a>,
    pub answers: &'a Answers<W::Revision>,
    /// The pod has recovered from a halt. It runs already, but perhaps without a refused container.
    pub was_halted: bool,
}

impl<R: Revision, W: Workload<Revision = R>> Check<'_, W> {
    /// Returns why the running pod must stay. Takes out of `requested` what Kubernetes would refuse and
    /// nobody asked for.
    ///
    /// It checks even while the broker is down: a pod that is deleted after a failed check must be
    /// recreated from the template that works.
    pub(super) fn run(&self, requested: &mut R) -> Result<Option<Cause>, Query<R>> {
        let Self {
            workload,
            accepted,
            inputs,
            answers,
            ..
        } = *self;
        if accepted == requested && !inputs.lacks_pod {
            return Ok(None);
        }
        let before = workload.template(accepted);
        let mut check = PodCheck::default();
        if inputs.lacks_pod || before != workload.template(requested) {
            check.dry_run = answers.dry_run(requested)?.clone();
        }
        if let DryRun::Refused(why) = &check.dry_run
            && let Some(smaller) = self.smaller_pod(requested, why)?
        {
            *requested = smaller;
            check.dry_run = DryRun::Passed;
        }
        let after = workload.template(requested);
        // A revert needs no Job, and must not wait for the API server. But what it needs may be gone.
        let has_run = self
            .history
            .last_good
            .as_ref()
            .is_some_and(|it| workload.template(it) == after);
        let is_refused = matches!(check.dry_run, DryRun::Refused(_));
        if before == after || self.was_halted || has_run && !is_refused {
            return Ok(None);
        }
        check.new_image = self.new_image(requested);
        if inputs.skips_pod_check {
            if check.new_image.is_none() {
                return Ok(None);
            }
            check.dry_run = DryRun::Passed;
        }
        if check.dry_run == DryRun::Passed {
            let job = answers
                .job
                .as_ref()
                .ok_or_else(|| self.job(requested, check.new_image.clone()))?;
            check.new_image.take_if(|_| job.is_of_proxy);
            check.job.clone_from(&job.state);
        }
        check.fields = workload.changed_fields(accepted, requested);
        Ok(check.refusal(inputs.now))
    }

    /// The Job does not try the launcher, which the pod can start without.
    fn job(&self, requested: &R, new_image: Option<String>) -> Query<R> {
        let parts = [Optional::Launcher];
        Query::Job {
            before: self.accepted.without(&parts, ""),
            after: requested.without(&parts, ""),
            new_image,
        }
    }

    /// Returns the revision without as few optional parts as its admission needs, if that helps.
    fn smaller_pod(&self, requested: &R, why: &str) -> Result<Option<R>, Query<R>> {
        // A change that is too large for its quota must not cost the broker what it already has.
        let is_new = |part| {
            let image = requested.optional_image(part);
            image.is_some()
                && (self.inputs.lacks_pod || image != self.accepted.optional_image(part))
        };
        let mut omitted = OPTIONAL.to_vec();
        omitted.retain(|it| is_new(*it));
        let dry_run = |parts: &[Optional]| self.answers.dry_run(&requested.without(parts, ""));
        if *dry_run(&omitted)? != DryRun::Passed {
            return Ok(None);
        }
        for part in omitted.clone() {
            let mut fewer = omitted.clone();
            fewer.retain(|it| *it != part);
            match dry_run(&fewer)? {
                DryRun::Passed => omitted = fewer,
                // The part may fit, and a running pod can wait for the next attempt.
                DryRun::Failed(_) if !self.inputs.lacks_pod => return Ok(None),
                _ => {}
            }
        }
        Ok(Some(requested.without(&omitted, why)))
    }

    /// Returns the requested image if it has not run before, and its check is not skipped.
    fn new_image(&self, requested: &R) -> Option<String> {
        let image = requested.image_to_run()?;
        let mut earlier = [self.accepted].into_iter().chain(&self.history.last_good);
        let has_run = earlier.any(|it| it.image_to_run().as_ref() == Some(&image));
        (!has_run && self.inputs.skipped_image != Some(&image)).then_some(image)
    }
}
