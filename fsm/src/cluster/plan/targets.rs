//! The steps that several planners take on a claim, a pod or the StatefulSet. Each names its target's uid.

use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, StatefulSet};

impl Claim {
    pub(crate) fn adopt(&self) -> Step {
        Step::AdoptVolume {
            claim: self.name.clone(),
            uid: self.uid.clone(),
        }
    }

    pub(crate) fn delete(&self) -> Step {
        Step::DeleteVolume {
            claim: self.name.clone(),
            uid: self.uid.clone(),
        }
    }

    pub(crate) fn expand(&self, bytes: u64) -> Step {
        Step::ExpandVolume {
            claim: self.name.clone(),
            uid: self.uid.clone(),
            bytes,
        }
    }

    pub(crate) fn try_expansion(&self, bytes: u64) -> Step {
        Step::TryExpansion {
            claim: self.name.clone(),
            uid: self.uid.clone(),
            bytes,
        }
    }
}

impl Broker {
    /// `None` unless the broker has a pod that no StatefulSet owns, and that is not stopping yet.
    pub(crate) fn delete_orphan(&self) -> Option<Step> {
        let pod = self.pod.as_ref()?;
        (pod.orphan && !pod.terminating).then(|| Step::DeletePod {
            ordinal: self.ordinal,
            uid: pod.uid.clone(),
        })
    }
}

impl StatefulSet {
    pub(crate) fn scale(&self, replicas: u32) -> Step {
        Step::Scale {
            uid: self.uid.clone(),
            replicas,
        }
    }
}
