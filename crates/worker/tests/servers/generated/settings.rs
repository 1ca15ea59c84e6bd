//! Random edits of the source's settings, and the rows that a new pipeline with them would give.

use fastrand::Rng;
use serde_json::{Value, json};

use super::database::Row;
use super::table::{Engine, pick};
use super::{MASKED, TABLES};

pub(crate) const TOPICS: [&str; 2] = ["cdc.events", "cdc.moved"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Big {
    Visible,
    Masked(&'static str),
    Excluded,
}

/// The settings of one table. Its column `secret` is always hidden.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) is_selected: bool,
    pub(crate) topic: &'static str,
    big: Big,
    masks_k: bool,
    /// Only `id`, `k`, `big` and `secret` are listed.
    pub(crate) lists_columns: bool,
    /// Columns that exist only during a migration. They are hidden in the same way as `secret`.
    pub(crate) hidden: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) rules: [Rule; TABLES],
    include_types: bool,
    may_copy: bool,
    server_id: u32,
    pub(crate) packs: bool,
}

impl Settings {
    pub(crate) fn first() -> Self {
        let rule = |index| Rule {
            is_selected: true,
            topic: TOPICS[0],
            big: Big::Visible,
            masks_k: index == MASKED,
            lists_columns: false,
            hidden: Vec::new(),
        };
        Self {
            rules: std::array::from_fn(rule),
            include_types: true,
            may_copy: true,
            server_id: 1001,
            packs: false,
        }
    }

    /// Returns whether the edit must be taken back, because the readers of this test need types and copies.
    pub(crate) fn edit(&mut self, rng: &mut Rng, engine: Engine) -> bool {
        let index = rng.usize(..TABLES);
        let rule = &mut self.rules[index];
        match rng.u8(..10) {
            0 | 1 => rule.topic = TOPICS[usize::from(rule.topic == TOPICS[0])],
            2 => rule.lists_columns ^= true,
            // A failover with a loss needs the first table.
            3 | 4 if index > 0 => rule.is_selected ^= true,
            // Only this table logs the old rows that a masked key needs.
            5 => self.rules[MASKED].masks_k ^= true,
            6 => self.include_types = false,
            7 if engine != Engine::Postgres => self.server_id ^= 1,
            _ => {
                let mut others = vec![
                    Big::Visible,
                    Big::Masked("#"),
                    Big::Masked(""),
                    Big::Excluded,
                ];
                others.retain(|it| *it != rule.big);
                rule.big = pick(rng, &others);
            }
        }
        self.may_copy = rng.u8(..6) > 0;
        // A new source without copies would not report what the one before it has missed.
        self.may_copy |= self.server_id != Self::first().server_id;
        !(self.include_types && self.may_copy && self.server_id == Self::first().server_id)
    }

    pub(crate) fn config(&self, engine: Engine, schema: &str) -> Value {
        let selected = self.rules.iter().enumerate().filter(|it| it.1.is_selected);
        let entry = |(index, rule): (usize, &Rule)| {
            let mut entry =
                json!({ "schema": schema, "table": format!("t{index}"), "topic": rule.topic });
            let mut excluded = Vec::from_iter((rule.big == Big::Excluded).then_some("big"));
            for column in rule.hidden.iter().map(String::as_str).chain(["secret"]) {
                if index == MASKED {
                    entry["column_masks"][column] = json!("*");
                } else {
                    excluded.push(column);
                }
            }
            entry["exclude_columns"] = json!(excluded);
            if rule.masks_k {
                entry["column_masks"]["k"] = json!("*");
            }
            if let Big::Masked(mask) = rule.big {
                entry["column_masks"]["big"] = json!(mask);
            }
            if rule.lists_columns {
                entry["columns"] = json!(["id", "k", "big", "secret"]);
            }
            entry
        };
        let mode = if self.may_copy { "initial" } else { "never" };
        let mut config =
            json!({ "include_types": self.include_types, "snapshot": { "mode": mode } });
        config["pack_changes"] = json!(self.packs);
        let tables = selected.map(entry).collect();
        if engine == Engine::Postgres {
            config["tables"] = tables;
        } else {
            (config["include_tables"], config["server_id"]) = (tables, json!(self.server_id));
        }
        config
    }
}

impl Rule {
    /// Turns rows of the table into those that readers must get. A column that is left out is NULL.
    pub(crate) fn apply(&self, columns: &[&str], mut rows: Vec<Row>) -> Vec<Row> {
        for (column, cell) in rows.iter_mut().flat_map(|row| columns.iter().zip(row)) {
            match (*column, self.big) {
                ("k", _) if self.masks_k => *cell = Some("*".to_owned()),
                ("big", Big::Masked(mask)) => *cell = Some(mask.to_owned()),
                ("big", Big::Excluded) => *cell = None,
                ("id" | "k" | "big", _) => {}
                _ => *cell = cell.take().filter(|_| !self.lists_columns),
            }
        }
        rows
    }
}
