//! Knows how a table was defined just before a statement in the log.
//!
//! The catalog does not, because it may be ahead of the log: it can already show the narrower type that a
//! statement is about to give a column. So each definition is kept with a position that the log had not passed
//! when it was read. It holds for the first DDL on its table, unless that begins before the position.

use std::collections::BTreeMap;

use super::binlog::definition::Definition;
use super::binlog::effect::{Effect, Name};
use super::captured::CapturedTable;
use super::server::Position;

struct Known {
    definition: Definition,
    /// The end of the log after the definition was read.
    log_end: Position,
}

#[derive(Default)]
pub(super) struct Definitions(BTreeMap<Name, Known>);

impl Definitions {
    /// Notes a definition from the catalog. An earlier one stays, because it holds from an earlier position.
    pub(super) fn note(&mut self, table: &CapturedTable, log_end: &Position) {
        self.0.entry(table.name()).or_insert_with(|| Known {
            definition: table.definition.clone(),
            log_end: log_end.clone(),
        });
    }

    pub(super) fn forget(&mut self, name: &Name) {
        self.0.remove(name);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Takes the effects of the statement that begins at `start`, and forgets the definitions that it outdates.
    /// Returns the effects without the changes of columns that are proven to keep all rows.
    pub(super) fn apply(&mut self, effects: &[Effect], start: &Position) -> Vec<Effect> {
        let unproven = effects.iter().filter(|it| !self.proves_harmless(it, start));
        let unproven = unproven.cloned().collect();
        for effect in effects {
            match effect {
                Effect::Created(name)
                | Effect::Dropped { name, .. }
                | Effect::Altered(name)
                | Effect::Reindexed(name)
                | Effect::ColumnsChanged { name, .. }
                | Effect::ColumnRenamed { name, .. }
                | Effect::Rebuilt(name)
                | Effect::Rewritten(name) => self.forget(name),
                Effect::Renamed { from, to } => {
                    self.forget(from);
                    self.forget(to);
                }
                Effect::SchemaDropped(schema) => self.0.retain(|name, _| name.schema != *schema),
                Effect::Unknown => self.clear(),
                Effect::Truncated(_) | Effect::Written(_) | Effect::WrittenAnywhere => {}
            }
        }
        unproven
    }

    fn proves_harmless(&self, effect: &Effect, start: &Position) -> bool {
        let Effect::ColumnsChanged { name, changes } = effect else {
            return false;
        };
        self.0.get(name).is_some_and(|known| {
            start.has_reached(&known.log_end)
                && changes.iter().all(|it| known.definition.keeps_rows(it))
        })
    }
}
