//! Checks the disruption budget of several brokers.
//!
//! A closed budget allows no eviction. The operator closes it whenever it sees a lagging replica, so the
//! number of updates depends on timing and differs between runs.

use rivven_sim::{Change, Entry, Sim, Verb};
use serde_json::Value;

const BUDGETS: &str = "poddisruptionbudgets";

pub fn is_update(entry: &Entry) -> bool {
    entry.key.plural == BUDGETS && entry.verb == Verb::Update
}

/// Checks that each change of the budget after version `since` had a cause. `calls` is the number of
/// mutating calls to brokers since then.
pub fn check_changes(sim: &Sim, since: u64, calls: u64) -> Result<(), String> {
    let history = sim.history();
    follows_size(&history)?;

    // A replica lags only because a call moved it, or because its broker has a new pod.
    let recent = || history.iter().filter(|change| change.version > since);
    let is_new_pod = |change: &&Change| change.key.plural == "pods" && change.before.is_none();
    let new_pods = recent().filter(is_new_pod).count() as u64;
    let closings = recent().filter(|change| closes(change)).count() as u64;
    if closings > calls + new_pods {
        return Err(format!(
            "the budget closed {closings} times, for {calls} calls and {new_pods} new pods"
        ));
    }
    Ok(())
}

/// An open budget requires all brokers but one. While it is closed, it may skip a size.
fn follows_size(history: &[Change]) -> Result<(), String> {
    let sizes = successive_values(history, "statefulsets", "replicas");
    let minimums = successive_values(history, BUDGETS, "minAvailable");
    let mut later_sizes = sizes.iter();
    for minimum in &minimums {
        if !later_sizes.any(|size| *size == minimum + 1) {
            return Err(format!(
                "the budget required {minimums:?} of {sizes:?} brokers"
            ));
        }
    }
    Ok(())
}

/// Returns the values that a field of the spec had, without repetitions in a row.
fn successive_values(history: &[Change], plural: &str, field: &str) -> Vec<u64> {
    let mut values: Vec<u64> = history
        .iter()
        .filter(|change| change.key.plural == plural)
        .filter_map(|change| change.after.as_ref()?["spec"][field].as_u64())
        .collect();
    values.dedup();
    values
}

fn closes(change: &Change) -> bool {
    let is_closed = |budget: &Value| budget["spec"]["maxUnavailable"] == 0;
    change.key.plural == BUDGETS
        && change.after.as_deref().is_some_and(is_closed)
        && !change.before.as_deref().is_some_and(is_closed)
}
