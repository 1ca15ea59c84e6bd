//! The parts of a change to the brokers, such as scaling or upgrading, in order of precedence.

use std::time::Duration;

use crate::cluster::plan::rollout::{Priority, plan_restart};
use crate::cluster::plan::{Plan, PlanContext, formation, scaling, storage};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::status::Cause;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Heal,
    Form,
    Expand,
    ScaleOut,
    Upgrade,
    ScaleIn,
}

impl Part {
    /// The part's name in the generated documentation.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Heal => "heal",
            Self::Form => "form",
            Self::Expand => "expand",
            Self::ScaleOut => "scale out",
            Self::Upgrade => "upgrade",
            Self::ScaleIn => "scale in",
        }
    }
}

/// A row of [`PARTS`].
pub struct PartRule {
    pub part: Part,
    /// The part's description in the generated documentation.
    pub does: &'static str,
    /// The earlier parts that may act in the same reconcile as this one.
    pub acts_beside: &'static [Part],
    /// This part does not act while any of these parts acts or waits.
    pub waits_for: &'static [Part],
    plan: fn(&PlanContext<'_>) -> Plan,
    /// The poll intervals while the part acts, and while it needs manual action. `None`: a watch reports
    /// the changes.
    while_acting: Option<Duration>,
    while_stuck: Option<Duration>,
}

/// The parts in order of precedence. `docs/reference/phases.md` shows this table.
pub const PARTS: [PartRule; 6] = [
    PartRule {
        part: Part::Heal,
        does: "a failed rollout is halted, or an unavailable broker restarts onto the desired revision",
        acts_beside: &[],
        waits_for: &[],
        plan: |context| plan_restart(context, Priority::Repair),
        while_acting: None,
        while_stuck: None,
    },
    PartRule {
        part: Part::Form,
        does: "the brokers form a cluster",
        acts_beside: &[],
        waits_for: &[],
        plan: |context| formation::plan(context.observed),
        while_acting: Some(retry::BROKERS),
        while_stuck: Some(retry::BROKERS),
    },
    // Volumes grow during any other change: a full disk is often what blocks the other parts.
    PartRule {
        part: Part::Expand,
        does: "volumes grow",
        acts_beside: &[Part::Heal, Part::Form],
        waits_for: &[],
        plan: storage::plan,
        while_acting: None,
        while_stuck: Some(retry::EXPANSION),
    },
    PartRule {
        part: Part::ScaleOut,
        does: "brokers are added, and replica moves complete",
        acts_beside: &[],
        waits_for: &[Part::Expand],
        plan: |context| scaling::plan_out(context.observed),
        while_acting: Some(retry::BROKERS),
        while_stuck: Some(retry::PREREQUISITE),
    },
    PartRule {
        part: Part::Upgrade,
        does: "brokers restart onto the desired revision, one at a time",
        acts_beside: &[],
        waits_for: &[Part::Expand],
        plan: |context| plan_restart(context, Priority::Upgrade),
        while_acting: None,
        while_stuck: Some(retry::EXPANSION),
    },
    PartRule {
        part: Part::ScaleIn,
        does: "brokers are drained and removed",
        acts_beside: &[],
        waits_for: &[Part::Expand, Part::ScaleOut],
        plan: |context| scaling::plan_in(context.observed, context.observed.meta.now),
        while_acting: Some(retry::BROKERS),
        while_stuck: Some(retry::PREREQUISITE),
    },
];

/// The current plan of each part.
pub(crate) struct Plans(Vec<(&'static PartRule, Plan)>);

impl Plans {
    pub(crate) fn of(context: &PlanContext<'_>) -> Self {
        let mut plans = Self(
            PARTS
                .iter()
                .map(|rule| (rule, (rule.plan)(context)))
                .collect(),
        );
        if plans.is_in_progress(Part::Expand) {
            // Drop the in-progress plans of parts that must wait until the volumes have grown.
            plans.0.retain(|(rule, plan)| {
                !rule.waits_for.contains(&Part::Expand) || !plan.is_in_progress()
            });
        }
        plans
    }

    fn plan(&self, part: Part) -> &Plan {
        self.0
            .iter()
            .find(|(rule, _)| rule.part == part)
            .map_or(&Plan::Done, |(_, plan)| plan)
    }

    pub(crate) fn is_in_progress(&self, part: Part) -> bool {
        self.plan(part).is_in_progress()
    }

    /// Why the first unfinished part in `parts` is not done.
    pub(crate) fn cause(&self, parts: &[Part]) -> Option<Cause> {
        parts.iter().find_map(|part| self.plan(*part).cause())
    }

    /// The problems that need manual action.
    pub(crate) fn need_person(&self) -> impl Iterator<Item = &Cause> {
        self.0.iter().filter_map(|(_, plan)| match plan {
            Plan::Stalled(cause) => Some(cause),
            _ => None,
        })
    }

    /// The steps of the first part that can act, and of a part that may act together with it.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let mut acting: Option<(Part, Vec<Step>)> = None;
        for (rule, plan) in &self.0 {
            let Plan::Act { steps, .. } = plan else {
                continue;
            };
            if rule.waits_for.iter().any(|part| self.is_in_progress(*part)) {
                continue;
            }
            acting = match acting {
                None => Some((rule.part, steps.clone())),
                Some((earlier, others)) if rule.acts_beside.contains(&earlier) => {
                    Some((rule.part, beside(steps, others)))
                }
                earlier => earlier,
            };
        }
        acting.map(|(_, steps)| steps).unwrap_or_default()
    }

    /// What blocks the parts.
    pub(crate) fn blocked_by(&self) -> Vec<Cause> {
        let mut all: Vec<Cause> = self
            .0
            .iter()
            .flat_map(|(rule, plan)| blocked_by(rule.part, plan))
            .collect();
        // A node's error blocks both the expansion and the rollout.
        all.dedup();
        all
    }

    /// When to poll again, because no watch reports what the parts wait for.
    pub(crate) fn requeue_after(&self) -> Option<Duration> {
        let requeue_after = |(rule, plan): &(&PartRule, Plan)| match plan {
            Plan::Done => None,
            Plan::Act { .. } => rule.while_acting,
            Plan::Wait { requeue_after, .. } => *requeue_after,
            Plan::Stalled(_) => rule.while_stuck,
        };
        self.0.iter().filter_map(requeue_after).min()
    }
}

/// Puts the later part's steps first, so that a rejected earlier step does not block them. If they stop
/// a broker, they run alone, because only one broker may be unavailable at a time.
fn beside(later: &[Step], earlier: Vec<Step>) -> Vec<Step> {
    // A halt is recorded on the StatefulSet, which the later steps may replace.
    if matches!(earlier[..], [Step::HaltRollout { .. }]) {
        return earlier;
    }
    let mut steps = later.to_vec();
    if !steps.iter().any(Step::is_disruptive) {
        steps.extend(earlier);
    }
    steps
}

fn blocked_by(part: Part, plan: &Plan) -> Vec<Cause> {
    match plan {
        // `Availability` reports what blocks the formation of the cluster.
        Plan::Wait { on, .. } if part != Part::Form => on.clone(),
        Plan::Stalled(cause) if matches!(part, Part::Expand | Part::Upgrade) => vec![cause.clone()],
        _ => Vec::new(),
    }
}
