//! Values that the tests of several kinds use.

use rivven_fsm::Phase;
use rivven_fsm::access::PolicySync;
use rivven_fsm::facts::{ArchiveJob, Cluster, Container, LastExit, Prerequisite, Presence};
use rivven_fsm::reconcile::Meta;

/// Any text, where only its presence matters.
pub fn text() -> String {
    "(details)".to_owned()
}

pub fn secret(present: Option<bool>) -> Vec<Prerequisite> {
    vec![Prerequisite {
        what: "Secret s".to_owned(),
        present,
    }]
}

pub fn waiting(reason: &str) -> Container {
    Container::Waiting {
        reason: reason.to_owned(),
        message: String::new(),
    }
}

pub fn exit(code: i32, reason: &str, log: &str) -> LastExit {
    LastExit {
        code,
        reason: reason.to_owned(),
        log: log.to_owned(),
        command: "kubectl logs p -p".to_owned(),
    }
}

pub fn foreign() -> Presence {
    Presence::Foreign {
        owner: "another owner".to_owned(),
    }
}

pub fn unreadable() -> Presence {
    Presence::Unknown { why: text() }
}

pub fn ready_cluster(brokers: u32) -> Cluster {
    Cluster::Ready {
        uid: "here".to_owned(),
        replicates: brokers > 1,
        brokers,
    }
}

pub fn not_ready(phase: Phase) -> Cluster {
    Cluster::NotReady {
        uid: "here".to_owned(),
        phase,
    }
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
        _ => not_ready(Phase::Degraded),
    }
}

pub fn in_phase(last_phase: Phase) -> Meta {
    Meta {
        last_phase: Some(last_phase),
        ..super::decide::meta(super::now())
    }
}

/// The Job of a backup or restore that has its login, and nothing to report.
pub fn archive_job() -> ArchiveJob {
    ArchiveJob {
        login: PolicySync::Confirmed,
        ..ArchiveJob::default()
    }
}
