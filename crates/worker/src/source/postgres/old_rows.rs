//! Finds the changes that lack the old row which a table with a hidden key needs.

use super::hidden_key::problem;
use super::tables::Tables;
use crate::source::registry::Problems;
use crate::source::table::{Cell, Change};

/// The problem, for as long as only the stream has shown it.
const LACKS_OLD_ROWS: &str =
    "its key is hidden, so its updates and deletes do not say which row they change";

/// Checks a change of a table whose key is hidden, and returns whether it may be published. `logs_only_key` is
/// what the table's `Relation` message says.
///
/// A captured table keeps streaming, because it may never get an update or a delete. It is stale from the first.
pub(super) fn admit(
    name: &str,
    change: &Change<'_>,
    logs_only_key: bool,
    tables: &mut Tables<'_>,
) -> bool {
    let captured = tables.captured.get(name);
    let is_blocked = tables.registry.state(name).blocker().is_some();
    let current_problem = || captured.and_then(|it| problem(&it.rule, &it.description));
    let mut block = || {
        let problem = current_problem().unwrap_or_else(|| LACKS_OLD_ROWS.to_owned());
        let problems = Problems::from([(name.to_owned(), problem)]);
        tables.registry.block(&problems, |_| false);
    };
    let Some(baseline) = tables.baselines.get_mut(name) else {
        if logs_only_key && !is_blocked {
            block();
        }
        return !logs_only_key && !is_blocked;
    };
    let lacks_old_row = match change {
        Change::Insert(_) | Change::Truncate => false,
        // The message describes the parent, but each partition has a replica identity of its own.
        _ if captured.is_some_and(|it| it.description.is_partitioned) => {
            current_problem().is_some()
        }
        Change::Update(None, _) => true,
        Change::Update(Some(old), _) | Change::Delete(old) => old.contains(&Cell::Absent),
    };
    if lacks_old_row && !baseline.lacks_old_rows {
        baseline.lacks_old_rows = true;
        block();
    }
    true
}
