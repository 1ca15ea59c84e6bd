//! The input of the decision for a topic.

use chrono::{DateTime, Utc};

use super::observation::Observation;
use crate::access::TopicRules;
use crate::reason::Cause;
use crate::status::Ignored;

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Why retention waits for a backup or a sink.
    pub hold: Option<Cause>,
    /// Why its namespace may not use the topic's name.
    pub withheld: Option<Cause>,
    pub rules: Option<TopicRules>,
    /// The fields that differ from their defaults, and that the cluster does not enforce.
    pub ignored_settings: Vec<Ignored>,
    /// Further such fields, for which only their documentation says what they need.
    pub ignored: Vec<&'static str>,
    /// When the object was created.
    pub created_at: Option<DateTime<Utc>>,
    /// See [`Ownership::rival`](super::Ownership::rival).
    pub rival: Option<String>,
    /// The operator deletes the expired records of this cluster.
    pub operator_deletes_records: bool,
    /// The topic was adopted, and would inherit its retention otherwise.
    pub lacks_retention: bool,
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;
