//! The input of the decision for a restore.

use super::observation::Observation;
use crate::facts::ArchiveJob;

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// What the restored backup lacks.
    pub incomplete: Option<String>,
    pub job: ArchiveJob,
    /// The sinks whose patterns match a new name that the restore has not begun to write, as text for a message.
    pub matching_sinks: Vec<String>,
    /// Why there may be more such sinks.
    pub unknown_sinks: Option<String>,
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;
