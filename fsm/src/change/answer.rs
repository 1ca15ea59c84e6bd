//! Makes the checks that a choice asks for, until there is one.

use super::choose::{Choice, choose};
use super::history::History;
use super::inputs::{Answers, ImageVersion, Inputs, JobProgress, Query};
use super::pod_check::DryRun;
use super::workload::Workload;

/// Answers each kind of [`Query`].
#[allow(
    async_fn_in_trait,
    reason = "each caller knows whether its own futures are `Send`"
)]
pub trait Checks<R> {
    async fn dry_run(&mut self, revision: &R) -> DryRun;

    async fn lacks_reference(&mut self, revision: &R) -> bool;

    async fn job(&mut self, before: &R, after: &R, has_new_image: bool) -> JobProgress;

    async fn version(&mut self, _revision: &R) -> ImageVersion {
        ImageVersion::Unknown
    }
}

/// Calls [`choose`] until it asks for nothing more. Only `checks` waits or does I/O.
pub async fn check_and_choose<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    requested: &W::Revision,
    inputs: &Inputs<'_>,
    checks: &mut impl Checks<W::Revision>,
) -> Choice<W::Revision> {
    let mut answers = Answers::default();
    loop {
        let query = match choose(workload, history, requested, inputs, &answers) {
            Ok(choice) => return choice,
            Err(query) => query,
        };
        match query {
            Query::DryRun(revision) => {
                let answer = checks.dry_run(&revision).await;
                answers.dry_runs.push((revision, answer));
            }
            Query::References(revision) => {
                answers.lacks_reference = Some(checks.lacks_reference(&revision).await);
            }
            Query::Job {
                before,
                after,
                new_image,
            } => {
                answers.job = Some(checks.job(&before, &after, new_image.is_some()).await);
            }
            Query::Version(revision) => answers.version = Some(checks.version(&revision).await),
        }
    }
}
