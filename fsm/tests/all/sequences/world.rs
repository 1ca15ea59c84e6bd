//! What the simulation of a kind provides.

use chrono::{DateTime, Utc};
use rivven_fsm::reconcile::{Decision, Meta, ReconcileStep};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Phase};

use super::catalog::Property;
use super::run::Checks;

/// A name for the trace, and the effect.
pub type Event<W> = (&'static str, fn(&mut W, u32));

/// Events by name, each with its number. The turns below may stand between them.
pub type Script = &'static [(&'static str, u32)];

/// Lets everybody act until the object is Ready.
pub const SETTLE: (&str, u32) = ("the object becomes Ready", 0);

pub const RECONCILE: (&str, u32) = ("only the operator acts", 0);
pub const FAILURE: (&str, u32) = ("the next step fails", 0);

/// Gives the operator and then the other actors so many turns.
pub const fn rounds(count: u32) -> (&'static str, u32) {
    ("{n} rounds pass", count)
}

pub const fn minutes(count: u32) -> (&'static str, u32) {
    ("{n} minutes pass", count)
}

pub trait World: Clone + 'static {
    const KIND: Kind;
    type Step: ReconcileStep;

    /// Changes of the spec, and faults.
    const EVENTS: &[Event<Self>];
    /// What Kubernetes, the brokers and the proxy do by themselves.
    const ACTORS: &[Event<Self>];
    /// Where sequences begin. Some begin within a change, where most guards matter.
    const STARTS: &[Script];
    /// Changes without a fault: the start, the event, and the phases that follow Ready.
    const CHANGES: &[(Script, Script, &[Phase])];

    /// Ways to create an object without a fault.
    const CREATIONS: &[Script] = &[&[]];

    /// The properties whose premise must be met, besides those that its guards uphold.
    const PROPERTIES: &[Property];

    /// An object that was just created.
    fn new() -> Self;

    /// Observes, calls `decide`, and checks the status.
    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Self::Step>;

    /// Checks a step against the true state, which the operator may not see, and carries it out.
    fn execute(&mut self, step: &Self::Step, checks: &mut Checks);

    /// Returns the reasons of the losses that a person has yet to confirm.
    fn unconfirmed(&self) -> Vec<rivven_fsm::status::Reason> {
        Vec::new()
    }

    /// Ends all faults, and corrects the spec.
    fn repair(&mut self);

    /// Does what the status asks a person for, once the operator has nothing left to do.
    fn follow(&mut self, _status: &Status) {}

    /// Whether a watch reports a difference from `before`. None reports what brokers and workers answer.
    fn has_event_since(&self, before: &Self) -> bool;

    fn is_deleted(&self) -> bool;

    /// Whether the deletion has `--cascade=orphan`.
    fn is_orphaning(&self) -> bool {
        false
    }

    fn has_finalizer(&self) -> bool {
        false
    }

    /// Whether records are lost, so that the object need not become Ready again.
    fn is_beyond_repair(&self) -> bool {
        false
    }

    fn set_time(&mut self, _now: DateTime<Utc>) {}
}
