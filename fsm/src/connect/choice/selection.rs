//! One spec of a connect, with the settings of each connector.

use std::collections::BTreeMap;

use super::inputs::{Change, ConnectorFacts, Inputs};
use super::tls::Tls;
use crate::connect::connector::{Connector, Role};
use crate::connect::subscription::Subscription;
use crate::reconcile::Group;
use crate::status::{Cause, Reason};

/// Why connectors cannot run. A connector whose Secret cannot be read has the reason `Unreadable`.
pub type Refusals = BTreeMap<Connector, Cause>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spec {
    Requested,
    Accepted,
    /// The accepted spec with its sources stopped, before a move to another cluster.
    Draining,
}

/// What a connector runs with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settings {
    Requested,
    Accepted,
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Unchecked,
    Validating,
    /// A connector that has to keep running cannot be rendered without its Secret.
    Unreadable(String),
    Checked,
}

#[derive(Clone, Debug)]
pub struct Selection {
    pub spec: Spec,
    pub replicas: u32,
    pub tls: Tls,
    pub connectors: BTreeMap<Connector, Settings>,
    /// The first refusal of each connector.
    pub refusals: Refusals,
    pub(super) progress: Progress,
}

impl Selection {
    /// The settings that this spec has before any check.
    pub(super) fn of(inputs: &Inputs<'_>, spec: Spec) -> Self {
        let settings = |it: &ConnectorFacts<'_>| match (spec, it.change) {
            (Spec::Requested, Change::Removed) => Settings::Stopped,
            (Spec::Requested, _) => Settings::Requested,
            // Its successor starts only on the next cluster, so nobody else would deliver its backlog.
            (_, Change::Removed) if inputs.moves && inputs.has_successor(it) => Settings::Accepted,
            (_, change) => fallback(change),
        };
        let connectors = inputs.connectors.iter();
        Self {
            spec,
            // Neither a stop nor its end needs a valid spec.
            replicas: match inputs.accepted_replicas {
                Some(accepted @ 1..) if spec != Spec::Requested && inputs.replicas > 0 => accepted,
                _ => inputs.replicas,
            },
            tls: Tls::default(),
            connectors: connectors
                .map(|(id, it)| (id.clone(), settings(it)))
                .collect(),
            refusals: Refusals::new(),
            progress: Progress::Unchecked,
        }
    }

    pub fn settings(&self, id: &Connector) -> Settings {
        self.connectors
            .get(id)
            .copied()
            .unwrap_or(Settings::Stopped)
    }

    /// Whether the connector gets a worker. During a drain, a source keeps its settings without one.
    pub fn runs(&self, id: &Connector) -> bool {
        self.settings(id) != Settings::Stopped
            && (id.role == Role::Sink || self.spec != Spec::Draining)
    }

    /// Whether all connectors have passed their checks. Otherwise nothing may be rendered.
    pub fn is_checked(&self) -> bool {
        self.progress == Progress::Checked
    }

    /// Whether the worker has yet to validate the changed connectors.
    pub fn is_validating(&self) -> bool {
        self.progress == Progress::Validating
    }

    /// Returns the failed read that has ended the checks.
    pub fn unreadable(&self) -> Option<String> {
        match &self.progress {
            Progress::Unreadable(why) => Some(why.clone()),
            _ => None,
        }
    }

    /// Returns why a connector is refused, once all checks have ended.
    pub fn refusal(&self, id: &Connector) -> Option<Cause> {
        let mut refusal = self.refusals.get(id).filter(|_| self.is_checked())?.clone();
        if self.settings(id) == Settings::Accepted {
            refusal.message += " (it keeps its last accepted settings)";
        }
        Some(refusal)
    }

    /// Returns what a sink reads with its selected settings.
    pub(super) fn subscription<'a>(
        &self,
        inputs: &Inputs<'a>,
        id: &Connector,
    ) -> Option<Subscription<'a>> {
        let sink = inputs.connectors.get(id)?;
        match self.settings(id) {
            Settings::Requested => sink.requested,
            Settings::Accepted => sink.accepted,
            Settings::Stopped => None,
        }
    }

    /// Gives a connector its accepted settings. Stops it if it has them already, or may not keep them.
    pub(super) fn refuse(&mut self, inputs: &Inputs<'_>, id: Connector, refusal: Cause) {
        let before = self.settings(&id);
        // A failed read says nothing about the connector, so it must not stop one that may be running.
        let may_be_running = before == Settings::Accepted || inputs.accepted_replicas.is_none();
        if refusal.reason == Reason::Unreadable
            && may_be_running
            && Group::Edit.is_on(Reason::Unreadable)
        {
            self.progress = Progress::Unreadable(format!("{id}: {}", refusal.message));
            return;
        }
        let settings = match (before, inputs.connectors.get(&id)) {
            (Settings::Requested, Some(connector)) => fallback(connector.change),
            _ => Settings::Stopped,
        };
        self.connectors.insert(id.clone(), settings);
        self.refusals.entry(id).or_insert(refusal);
    }
}

/// Returns what a connector runs with while its requested settings are not in force.
fn fallback(change: Change) -> Settings {
    match change {
        Change::Added | Change::Removed => Settings::Stopped,
        Change::Restricted if Group::Edit.is_on(Reason::ConnectorRefused) => Settings::Stopped,
        Change::Restricted | Change::Unchanged | Change::Edited => Settings::Accepted,
    }
}
