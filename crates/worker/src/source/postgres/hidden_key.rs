//! Tables whose key is masked or excluded.
//!
//! Their records have no key, so readers find the row of an update or a delete by its old values. But PostgreSQL
//! logs only the old key, unless the table has `REPLICA IDENTITY FULL`.

use super::description::Description;
use crate::source::rule::Rule;

/// Says why readers could not apply the table's updates and deletes, and what helps.
pub(super) fn problem(rule: &Rule, description: &Description) -> Option<String> {
    let column = description.key.iter().find(|it| !rule.shows(it))?;
    let leaf = description.leaves.iter().find(|leaf| !leaf.is_full)?;
    let alternative = if description.allows_full {
        format!(", or run `ALTER TABLE {} REPLICA IDENTITY FULL`", leaf.name)
    } else {
        String::new()
    };
    Some(format!(
        "the key column {column:?} of {} is hidden, so updates and deletes do not say which row they change: publish that column{alternative}",
        rule.name()
    ))
}
