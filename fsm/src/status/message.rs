//! Writes `status.message`: the most urgent fact, the other facts, the names of the remaining warnings, and
//! one action.

use super::conditions::ConditionStatus;
use super::finding::{Effect, Finding};
use super::reasons::{Rank, Reason};

/// A status cuts its texts at 4096 characters. The facts share this many, so that a long error cannot push
/// a loss or the action out of the message.
const ROOM: usize = 3400;

/// `headline` explains the phase, and `shown` gives the reason. The `findings` are sorted by urgency.
pub(super) fn message(
    headline: &Finding,
    shown: &Finding,
    findings: &[&Finding],
    is_ready: bool,
) -> String {
    let mut facts = facts(headline, shown, findings, is_ready);
    let mut warnings = findings.to_vec();
    warnings
        .retain(|it| it.rank >= Rank::Advice && facts.iter().all(|fact| fact.reason != it.reason));
    // An ignored setting is only advice. Where the message does not describe it, its condition is enough.
    warnings.retain(|it| it.reason != Reason::SettingIgnored);

    // The text of a guard or planner that needs a person ends with its own action. Only what is urgent too may
    // follow it, and the other warnings are left to their conditions.
    let lead = facts.first().copied().unwrap_or(headline);
    let is_of_planner = lead == headline || matches!(lead.rank, Rank::Refusal | Rank::Check);
    if is_of_planner && lead.action.is_none() && (lead.needs_user_action || lead.is_fault()) {
        facts.retain(|it| it.reason != Reason::AsWanted);
        warnings.retain(|it| it.rank >= Rank::Refusal);
    }

    let urgent_warnings = warnings.iter().filter(|it| it.rank >= Rank::Refusal);
    let action = facts
        .iter()
        .chain(urgent_warnings)
        .find_map(|it| action(it, is_of_planner && *it == lead));
    let mut parts = clauses(&facts, &warnings);
    parts.extend(action);
    parts.join("; ")
}

/// Returns what the message describes, in order, and each thing once.
fn facts<'a>(
    headline: &'a Finding,
    shown: &'a Finding,
    findings: &[&'a Finding],
    is_ready: bool,
) -> Vec<&'a Finding> {
    let least = if is_ready {
        Rank::Notice
    } else {
        Rank::Refusal
    };
    let is_healthy = headline.reason == Reason::AsWanted;
    let mut facts = if is_healthy {
        Vec::new()
    } else {
        vec![shown, headline]
    };
    facts.dedup();
    for finding in findings {
        let is_required = finding.confirmation.is_some() || finding.effect != Effect::None;
        let is_new = if is_required {
            facts
                .iter()
                .all(|it| it.reason != finding.reason || it.seen != finding.seen)
        } else {
            facts.iter().all(|it| it.reason != finding.reason)
        };
        if is_new && (is_required || finding.rank >= least) {
            facts.push(finding);
        }
    }
    if is_healthy {
        let problems = facts.partition_point(|it| it.rank >= Rank::Notice);
        facts.insert(problems, headline);
    }
    facts
}

fn clauses(facts: &[&Finding], warnings: &[&Finding]) -> Vec<String> {
    let length: usize = facts.iter().map(|it| it.summary().len()).sum();
    let room = if length > ROOM {
        ROOM / facts.len()
    } else {
        ROOM
    };
    let mut clauses: Vec<String> = Vec::new();
    for fact in facts {
        // A refusal may quote the finding that has caused it.
        if !clauses.iter().any(|it| it.contains(fact.summary())) {
            clauses.push(cut(fact.summary(), room));
        }
    }
    let mut names: Vec<&str> = warnings.iter().filter_map(|it| name(it)).collect();
    names.dedup();
    if !names.is_empty() {
        clauses.push(format!("warnings: {}", names.join(", ")));
    }
    clauses
}

fn name(warning: &Finding) -> Option<&'static str> {
    let kind = warning.condition_type?;
    // The type of a condition that is False would read as good news.
    Some(match kind.healthy() {
        Some(ConditionStatus::False) => kind.as_str(),
        _ => warning.reason.as_str(),
    })
}

/// A summary leaves out what a person must know before acting, so it refers to the condition, unless the
/// text in the message `is_complete`.
fn action(finding: &Finding, is_complete: bool) -> Option<String> {
    let own = finding.action.clone().filter(|_| finding.summary.is_none());
    let condition = finding.condition_type.filter(|_| !is_complete);
    own.or_else(|| Some(format!("see the condition {}", condition?.as_str())))
}

fn cut(text: &str, room: usize) -> String {
    match text.char_indices().nth(room) {
        Some((end, _)) => format!("{} …", &text[..end]),
        None => text.to_owned(),
    }
}
