//! Keeps a running command to the request that its person has approved.
//!
//! A command can be suspended for hours, and others can finish, abandon or replace its recovery meanwhile. To [`next`],
//! that looks like a recovery that has not begun.

use super::decide::{is_switched, next};
use super::observation::Observation;
use super::request::{Record, Request};
use super::step::{Next, Object, Obstacle, Step, Wait};

/// What one process of `kubectl rivven recover` remembers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Command {
    request: Request,
    /// What the plan was made for. `None`: the command has had its own record, and writes no new one.
    approved: Option<Situation>,
    /// The command repeats a recovery whose rebuild waits for its next attempt, and has yet to start that attempt.
    retries: bool,
}

/// Another recovery changes at least one of these.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Situation {
    record: Option<Record>,
    volume: Option<String>,
}

impl Situation {
    fn of(seen: &Observation) -> Self {
        let volume = seen.claim.as_ref().and_then(|it| it.volume.as_ref());
        Self {
            record: seen.record.clone(),
            volume: volume.map(|it| it.name.clone()),
        }
    }
}

impl Command {
    /// `approved` is the observation whose plan the person has seen.
    pub fn new(request: Request, approved: &Observation) -> Self {
        let mut command = Self {
            retries: approved.is_job_backing_off
                && request.volume.is_none()
                && is_switched(&request, approved),
            request,
            approved: Some(Situation::of(approved)),
        };
        command.interruption(approved);
        command
    }

    /// Returns what to do next.
    pub fn next(&mut self, seen: &Observation) -> Next {
        if let Some(interruption) = self.interruption(seen) {
            return Next::Stop(interruption);
        }
        let next = next(&self.request, seen);
        // The operator creates the Job again at once.
        if next == Next::Wait(Wait::Broker)
            && std::mem::take(&mut self.retries)
            && seen.is_job_backing_off
        {
            return Next::Run(Step::Delete(Object::Job));
        }
        next
    }

    /// Notes that the command has written its record, which may be gone again before its next observation.
    pub fn has_recorded(&mut self) {
        self.approved = None;
    }

    /// Returns why the command must end, if its recovery is no longer the one on the cluster.
    pub fn interruption(&mut self, seen: &Observation) -> Option<Obstacle> {
        let is_as_approved = self.approved == Some(Situation::of(seen));
        match &seen.record {
            Some(record) if record.request == self.request => {
                // A second rebuild to the same time would drop all that was published since the first.
                let is_lost_again = record.switched
                    && self.request.volume.is_none()
                    && !is_switched(&self.request, seen);
                if is_lost_again {
                    return (!is_as_approved).then_some(Obstacle::Changed);
                }
                self.has_recorded();
                None
            }
            _ if is_as_approved => None,
            Some(other) => Some(Obstacle::Replaced(other.request.clone())),
            None if self.approved.is_some() => Some(Obstacle::Changed),
            None => Some(Obstacle::Ended),
        }
    }
}
