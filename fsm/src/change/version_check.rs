//! A tag such as `latest` may name a release that cannot form a cluster. So a Job asks the image for
//! its version before the first volume of several brokers is created.

use chrono::{DateTime, TimeDelta, Utc};

use super::image_check::ImageCheck;
use crate::facts::{Admission, pod_fault};
use crate::status::{Cause, Reason};

/// How long the Job may take with the pull of its image, and how long its running broker may be silent.
const DEADLINE: TimeDelta = TimeDelta::minutes(5);
const SILENCE: TimeDelta = TimeDelta::seconds(30);

/// Whether the image of this spec may run. A spec with other faults is asked too, so that one refusal
/// lists everything.
pub fn may_ask(admission: &Admission) -> bool {
    let forbids = [Reason::InvalidSpec, Reason::NotAllowedByInstallation];
    let mut refusals = admission.refusals().iter();
    refusals.all(|it| !forbids.contains(&it.reason))
}

/// Whether the Job may still answer. If it does not, the brokers start, and show what is wrong.
pub fn is_awaited(job: &ImageCheck, created: DateTime<Utc>, now: DateTime<Utc>) -> bool {
    let may_answer = match job {
        ImageCheck::Pending => true,
        ImageCheck::Passed | ImageCheck::Blocked { .. } => false,
        ImageCheck::Started(pod) => {
            let is_silent = pod.ready && pod.ready_changed.is_some_and(|it| now - it >= SILENCE);
            !is_silent && pod.last_exit.is_none() && pod_fault(pod, None, now).is_none()
        }
    };
    may_answer && now - created < DEADLINE
}

/// The admission of the first spec while the answer is awaited.
pub(crate) fn awaiting(admission: &Admission, image: &str) -> Admission {
    let message = format!(
        "a Job asks image {image} for its version, because not every version can form a cluster"
    );
    let waiting = Cause::new(Reason::CheckingImage, message);
    Admission::Refused([admission.refusals(), &[waiting]].concat())
}
