//! One line of the checklist.

use rivven_operator::api::RivvenClusterSpec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Done,
    Open,
    /// The API server has no data for this check.
    Unseen,
}

pub(super) struct Point {
    pub mark: Mark,
    pub what: String,
    /// What is missing and how to fix it. Not shown for a check that passed.
    pub advice: String,
}

impl Point {
    pub fn new(what: impl Into<String>, is_done: bool, advice: impl Into<String>) -> Self {
        Self {
            mark: if is_done { Mark::Done } else { Mark::Open },
            what: what.into(),
            advice: advice.into(),
        }
    }

    /// Marks the check as unknown if the operator has not accepted any spec of the cluster yet.
    pub fn of(self, accepted: Option<&RivvenClusterSpec>) -> Self {
        match accepted {
            Some(_) => self,
            None => Self::unseen(
                self.what,
                "The operator has accepted no spec of this cluster yet.",
            ),
        }
    }

    /// Marks the check as unknown if no broker runs.
    pub fn of_brokers(self, any_runs: bool) -> Self {
        if any_runs {
            self
        } else {
            Self::unseen(self.what, "No broker runs. See why: kubectl rivven status")
        }
    }

    pub fn unseen(what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            mark: Mark::Unseen,
            what: what.into(),
            advice: advice.into(),
        }
    }
}
