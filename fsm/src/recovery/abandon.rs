//! Chooses the steps with which `kubectl rivven resume` gives up an unfinished recovery.
//!
//! A command may still run, and be about to delete the pod and then the claim. So the recovery is first replaced by one
//! that keeps the present volume, which ends that command. Only if the pod still runs after that is it safe to resume.
//! The cluster has a record at all times, so its status stays right if `resume` is interrupted.

use super::request::{Record, Request};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Abandonment {
    /// To resume could start an empty broker, so only `recover` can end the recovery.
    Refuse,
    /// Write this record, and look again.
    Replace(Record),
    /// Delete the record and end the pause, in one write.
    Resume,
}

/// `running_on` is the volume of the broker, if its claim is bound, its pod runs, and neither is being deleted. Both
/// must have been read after the `record`.
pub fn abandon(record: &Record, running_on: Option<&str>) -> Abandonment {
    let is_old = |volume: &&str| record.replaced.as_deref().is_none_or(|it| it == *volume);
    let Some(volume) = running_on.filter(|_| !record.switched).filter(is_old) else {
        return Abandonment::Refuse;
    };
    let request = Request::of_volume(volume.to_owned());
    if record.request == request {
        return Abandonment::Resume;
    }
    Abandonment::Replace(Record {
        request,
        replaced: None,
        ..record.clone()
    })
}
