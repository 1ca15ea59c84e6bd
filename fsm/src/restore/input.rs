//! The input of the decision for a restore.

use super::observation::Observation;
use crate::facts::ArchiveJob;

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// What the restored backup lacks.
    pub incomplete: Option<String>,
    pub job: ArchiveJob,
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;
