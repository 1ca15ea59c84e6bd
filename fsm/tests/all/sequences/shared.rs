//! Values that the events of several kinds use.

use rivven_fsm::Phase;
use rivven_fsm::cluster::{Prerequisite, Presence};
use rivven_fsm::topic::Cluster;

/// Any text, where only its presence matters.
pub fn text() -> String {
    "(details)".to_owned()
}

pub fn missing_secret() -> Vec<Prerequisite> {
    vec![Prerequisite {
        what: "Secret s".to_owned(),
        present: Some(false),
    }]
}

pub fn foreign() -> Presence {
    Presence::Foreign {
        owner: "another owner".to_owned(),
    }
}

pub fn unreadable() -> Presence {
    Presence::Unknown { why: text() }
}

pub fn stopped() -> Cluster {
    Cluster::Stopped {
        uid: "here".to_owned(),
    }
}

pub fn unavailable(n: u32) -> Cluster {
    match n {
        0 => Cluster::Missing,
        1 => Cluster::Terminating,
        2 => Cluster::Unknown { why: text() },
        _ => Cluster::NotReady {
            uid: "here".to_owned(),
            phase: Phase::Degraded,
        },
    }
}
