//! The typed phase and the transition tables. The conditions are the contract; the phase summarizes them.
//!
//! The tables drive the operator at run time, and the diagrams in `docs/reference/phases.md` are
//! generated from them.

use std::collections::VecDeque;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The lifecycle phase of the object.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
    strum::IntoStaticStr,
    strum::Display,
)]
pub enum Phase {
    /// Not serving yet, or stopped. The reason names what the object waits for.
    Pending,
    /// Starting for the first time.
    Provisioning,
    /// The observed state matches the spec.
    Ready,
    /// The size is changing: replicas, volumes, workers or partitions.
    Scaling,
    /// Moving to a new revision: brokers or workers restart in order, or topic configuration is altered.
    Upgrading,
    /// Something has failed. The object may still serve.
    Degraded,
    /// The object is being deleted.
    Terminating,
}

impl Phase {
    /// Every phase, in the usual order of a lifecycle.
    pub const ALL: [Self; 7] = [
        Self::Pending,
        Self::Provisioning,
        Self::Ready,
        Self::Scaling,
        Self::Upgrading,
        Self::Degraded,
        Self::Terminating,
    ];

    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The phase of an object that waits for manual action or a prerequisite. The result is `Pending`
    /// only if the object has not served yet.
    pub const fn waiting(last_phase: Option<Self>) -> Self {
        match last_phase {
            Some(Self::Ready | Self::Scaling | Self::Upgrading | Self::Degraded) => Self::Degraded,
            // Terminating is final, whatever else is wrong with the object.
            Some(Self::Terminating) => Self::Terminating,
            None | Some(Self::Pending | Self::Provisioning) => Self::Pending,
        }
    }

    /// The phase during a change. An object that has not served yet stays in `Provisioning`, because
    /// the way from there to any other change would pass through `Ready`.
    pub(crate) fn if_served(self, last_phase: Option<Self>) -> Self {
        if last_phase.is_some_and(Self::has_served) {
            self
        } else {
            Self::Provisioning
        }
    }

    /// Whether the operator is carrying out a change.
    pub(crate) const fn is_change(self) -> bool {
        matches!(self, Self::Provisioning | Self::Scaling | Self::Upgrading)
    }

    /// Whether the object was serving when this phase was recorded. If so, a problem makes it `Degraded`
    /// and not `Provisioning`.
    pub const fn has_served(self) -> bool {
        matches!(
            self,
            Self::Ready | Self::Scaling | Self::Upgrading | Self::Degraded
        )
    }
}

/// The kinds of object that have a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    Backup,
    Cluster,
    Connect,
    Restore,
    Topic,
    User,
}

impl Kind {
    pub const ALL: [Self; 6] = [
        Self::Backup,
        Self::Cluster,
        Self::Connect,
        Self::Restore,
        Self::Topic,
        Self::User,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Backup => "RivvenBackup",
            Self::Cluster => "RivvenCluster",
            Self::Connect => "RivvenConnect",
            Self::Restore => "RivvenRestore",
            Self::Topic => "RivvenTopic",
            Self::User => "RivvenUser",
        }
    }

    pub const fn table(self) -> &'static TransitionTable {
        match self {
            Self::Backup => &BACKUP,
            Self::Cluster => &CLUSTER,
            Self::Connect => &CONNECT,
            Self::Restore => &RESTORE,
            Self::Topic => &TOPIC,
            Self::User => &USER,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One allowed change of phase. `from: None` is an object that has no phase yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edge {
    pub from: Option<Phase>,
    pub to: Phase,
    /// What causes the transition. Shown in the generated documentation.
    pub when: &'static str,
}

/// The allowed phase changes of one kind. `Terminating` is final and reachable from every phase; those
/// edges are implicit, and not listed in [`TransitionTable::edges`].
#[derive(Debug)]
pub struct TransitionTable {
    pub kind: Kind,
    pub edges: &'static [Edge],
}

/// A phase change that the transition table does not allow. It is refused, logged and counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IllegalTransition {
    pub kind: Kind,
    /// The recorded phase, which the object keeps.
    pub from: Option<Phase>,
    pub to: Phase,
}

impl fmt::Display for IllegalTransition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.from.map_or("none", Phase::as_str);
        write!(f, "{} may not go from {from} to {}", self.kind, self.to)
    }
}

impl TransitionTable {
    /// Returns the recorded phase, or `None` if it is invalid for this kind and so was not written by
    /// the operator.
    fn known(&self, last_phase: Option<Phase>) -> Option<Phase> {
        let leads = |phase: &Phase| self.edges.iter().any(|edge| edge.to == *phase);
        last_phase.filter(|phase| *phase == Phase::Terminating || leads(phase))
    }

    /// Whether the phase may change from `from` to `to` in one step. Staying is always allowed.
    pub fn allows(&self, from: Option<Phase>, to: Phase) -> bool {
        let from = self.known(from);
        from == Some(to)
            || to == Phase::Terminating
            || self
                .edges
                .iter()
                .any(|edge| edge.from == from && edge.to == to)
    }

    /// The next phase on the path from the recorded phase to `target`.
    ///
    /// An object that has no phase, or is Pending or Provisioning, may take several transitions, one per
    /// reconcile. Such an object is new or its status was erased, and the same observation must lead to
    /// the same phase in both cases. Any other object needs a direct transition.
    pub fn next_hop(&self, from: Option<Phase>, target: Phase) -> Result<Phase, IllegalTransition> {
        let refused = IllegalTransition {
            kind: self.kind,
            from,
            to: target,
        };
        let from = self.known(from);
        if self.allows(from, target) {
            return Ok(target);
        }
        if !matches!(from, None | Some(Phase::Pending | Phase::Provisioning)) {
            return Err(refused);
        }
        let mut queue: VecDeque<(Phase, Phase)> =
            self.successors(from).map(|next| (next, next)).collect();
        let mut seen = [false; Phase::ALL.len()];
        while let Some((at, first)) = queue.pop_front() {
            if at == target {
                return Ok(first);
            }
            if !std::mem::replace(&mut seen[at as usize], true) {
                queue.extend(self.successors(Some(at)).map(|next| (next, first)));
            }
        }
        Err(refused)
    }

    fn successors(&self, from: Option<Phase>) -> impl Iterator<Item = Phase> + '_ {
        self.edges
            .iter()
            .filter(move |edge| edge.from == from)
            .map(|edge| edge.to)
    }
}

const fn edge(from: Phase, to: Phase, when: &'static str) -> Edge {
    Edge {
        from: Some(from),
        to,
        when,
    }
}

const fn begin(when: &'static str) -> Edge {
    Edge {
        from: None,
        to: Phase::Pending,
        when,
    }
}

use Phase::{Degraded, Pending, Provisioning, Ready, Scaling, Upgrading};

/// The lifecycle of a `RivvenBackup`.
pub(crate) const BACKUP: TransitionTable = TransitionTable {
    kind: Kind::Backup,
    edges: &[
        begin("the object is seen for the first time"),
        edge(Pending, Provisioning, "cluster Ready, spec accepted"),
        edge(Provisioning, Ready, "the first backup succeeded"),
        edge(Provisioning, Degraded, "a backup failed"),
        edge(
            Provisioning,
            Pending,
            "a prerequisite is gone before a backup succeeded",
        ),
        edge(
            Ready,
            Degraded,
            "a backup failed, is overdue or lacks records, or a prerequisite is gone",
        ),
        edge(Degraded, Ready, "a backup succeeded"),
        edge(Ready, Pending, "the cluster is stopped"),
        edge(Degraded, Pending, "the cluster is stopped"),
    ],
};

/// The lifecycle of a `RivvenCluster`.
pub(crate) const CLUSTER: TransitionTable = TransitionTable {
    kind: Kind::Cluster,
    edges: &[
        begin("the object is seen for the first time"),
        edge(Pending, Provisioning, "spec accepted, prerequisites met"),
        edge(
            Provisioning,
            Ready,
            "every broker ready at the desired revision",
        ),
        edge(Provisioning, Degraded, "a broker cannot start"),
        edge(
            Provisioning,
            Pending,
            "spec refused while nothing holds data",
        ),
        edge(Ready, Scaling, "replicas or volumes change"),
        edge(Ready, Upgrading, "a broker runs an outdated revision"),
        edge(Ready, Degraded, "a broker or a step fails"),
        edge(Scaling, Ready, "replicas and volumes match the spec"),
        edge(
            Scaling,
            Upgrading,
            "scaled, and a broker runs an outdated revision",
        ),
        edge(Scaling, Degraded, "a broker or a step fails"),
        edge(Upgrading, Ready, "every broker at the desired revision"),
        edge(Upgrading, Scaling, "volumes or replicas take precedence"),
        edge(Upgrading, Degraded, "a broker does not come back"),
        edge(Degraded, Ready, "recovered, nothing to do"),
        edge(
            Degraded,
            Scaling,
            "volumes or replicas change, or recovered",
        ),
        edge(
            Degraded,
            Upgrading,
            "recovered, and a broker runs an outdated revision",
        ),
        edge(
            Degraded,
            Provisioning,
            "no broker is left and all start again",
        ),
        edge(Ready, Pending, "spec.stopped is set"),
        edge(Scaling, Pending, "spec.stopped is set"),
        edge(Upgrading, Pending, "spec.stopped is set"),
        edge(Degraded, Pending, "spec.stopped is set"),
    ],
};

/// The lifecycle of a `RivvenConnect`.
pub(crate) const CONNECT: TransitionTable = TransitionTable {
    kind: Kind::Connect,
    edges: &[
        begin("the object is seen for the first time"),
        edge(
            Pending,
            Provisioning,
            "cluster Ready, Secrets found, spec accepted",
        ),
        edge(
            Provisioning,
            Ready,
            "every worker ready, every enabled connector running",
        ),
        edge(Provisioning, Degraded, "a worker or connector fails"),
        edge(
            Provisioning,
            Pending,
            "a prerequisite is gone before a worker ran",
        ),
        edge(Ready, Scaling, "workers change"),
        edge(
            Ready,
            Upgrading,
            "workers move to a new revision, or the brokers restart as planned",
        ),
        edge(Ready, Degraded, "a worker or connector fails"),
        edge(Scaling, Ready, "workers match the spec"),
        edge(Scaling, Upgrading, "scaled, and a worker is outdated"),
        edge(Scaling, Degraded, "a worker or connector fails"),
        edge(Upgrading, Ready, "every worker at the desired revision"),
        edge(Upgrading, Scaling, "workers change"),
        edge(Upgrading, Degraded, "a worker or connector fails"),
        edge(Degraded, Ready, "healed"),
        edge(Degraded, Scaling, "workers change, or recovered"),
        edge(Degraded, Upgrading, "workers move to a new revision"),
        edge(Ready, Pending, "the cluster is stopped"),
        edge(Scaling, Pending, "the cluster is stopped"),
        edge(Upgrading, Pending, "the cluster is stopped"),
        edge(Degraded, Pending, "the cluster is stopped"),
    ],
};

/// The lifecycle of a `RivvenRestore`.
pub(crate) const RESTORE: TransitionTable = TransitionTable {
    kind: Kind::Restore,
    edges: &[
        begin("the object is seen for the first time"),
        edge(Pending, Provisioning, "cluster Ready, spec accepted"),
        edge(
            Provisioning,
            Ready,
            "every record is written, or the dry run has finished",
        ),
        edge(Provisioning, Degraded, "an attempt failed"),
        edge(
            Provisioning,
            Pending,
            "a prerequisite is gone before the records were written",
        ),
        edge(Ready, Provisioning, "dryRun is turned off after a dry run"),
        edge(
            Ready,
            Degraded,
            "dryRun is turned off, and the restore fails",
        ),
        edge(Degraded, Ready, "a later attempt succeeded"),
        edge(Degraded, Provisioning, "the restore starts again"),
    ],
};

/// The lifecycle of a `RivvenTopic`.
pub(crate) const TOPIC: TransitionTable = TransitionTable {
    kind: Kind::Topic,
    edges: &[
        begin("the object is seen for the first time"),
        // Skips Pending, because each phase costs a write and there may be thousands of topics.
        Edge {
            from: None,
            to: Provisioning,
            when: "the object is new, and nothing blocks it",
        },
        edge(
            Pending,
            Provisioning,
            "cluster Ready, name free, spec accepted",
        ),
        edge(
            Provisioning,
            Ready,
            "the topic on the broker matches the spec",
        ),
        edge(Provisioning, Degraded, "the broker refuses"),
        edge(
            Provisioning,
            Pending,
            "the cluster is gone before the topic was created",
        ),
        edge(Ready, Scaling, "partitions are being added"),
        edge(
            Ready,
            Upgrading,
            "configuration is being altered, or the brokers restart as planned",
        ),
        edge(
            Ready,
            Degraded,
            "the broker refuses or is unreachable, or this object does not own the topic",
        ),
        edge(Scaling, Ready, "partitions match the spec"),
        edge(
            Scaling,
            Upgrading,
            "partitions match the spec, configuration does not",
        ),
        edge(Scaling, Degraded, "the broker refuses"),
        edge(Upgrading, Ready, "configuration matches the spec"),
        edge(Upgrading, Scaling, "partitions are being added"),
        edge(Upgrading, Degraded, "the broker refuses"),
        edge(Degraded, Ready, "the topic on the broker matches the spec"),
        edge(Degraded, Scaling, "partitions are being added"),
        edge(Degraded, Upgrading, "configuration is being altered"),
        edge(
            Degraded,
            Provisioning,
            "the topic is missing and is recreated",
        ),
        edge(Ready, Pending, "the cluster is stopped"),
        edge(Scaling, Pending, "the cluster is stopped"),
        edge(Upgrading, Pending, "the cluster is stopped"),
        edge(Degraded, Pending, "the cluster is stopped"),
    ],
};

/// The lifecycle of a `RivvenUser`.
const USER: TransitionTable = TransitionTable {
    kind: Kind::User,
    edges: &[
        begin("the object is seen for the first time"),
        edge(
            Pending,
            Provisioning,
            "the cluster has published how to connect",
        ),
        edge(
            Provisioning,
            Ready,
            "the proxy has confirmed the login, or the broker needs none",
        ),
        edge(Provisioning, Degraded, "a step fails"),
        edge(
            Provisioning,
            Pending,
            "a prerequisite is missing, or a right is refused",
        ),
        edge(
            Ready,
            Upgrading,
            "the password or the rights change, or the broker restarts as planned",
        ),
        edge(
            Ready,
            Degraded,
            "a prerequisite is gone, or a right is refused",
        ),
        edge(
            Upgrading,
            Ready,
            "the proxy has confirmed the change, or the broker needs no login",
        ),
        edge(Upgrading, Degraded, "a step fails, or the broker is down"),
        edge(
            Degraded,
            Ready,
            "the proxy has confirmed the login, or the broker needs none",
        ),
        edge(Degraded, Upgrading, "the password or the rights change"),
        edge(Ready, Pending, "the cluster is stopped"),
        edge(Upgrading, Pending, "the cluster is stopped"),
        edge(Degraded, Pending, "the cluster is stopped"),
    ],
};
