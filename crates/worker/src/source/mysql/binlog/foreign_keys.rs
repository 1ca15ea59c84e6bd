//! Reads the foreign keys that change rows from `SHOW CREATE TABLE`. MariaDB hides them in
//! `information_schema` from a user who only has `SELECT`.

use super::effect::{Name, Session};
use super::tokens::{self, Tokens};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ForeignKey {
    pub(crate) parent: Name,
    /// The columns of the parent.
    pub(crate) columns: Vec<String>,
    pub(crate) cascades_delete: bool,
    /// A delete of the parent updates the child.
    pub(crate) sets_null: bool,
    pub(crate) cascades_update: bool,
}

pub(crate) fn parse(definition: &str, schema: &str) -> Vec<ForeignKey> {
    let all = tokens::split(definition, 0);
    let mut tokens = Tokens(&all);
    tokens.until("(");
    let session = Session {
        schema,
        sql_mode: 0,
        lowers_names: false,
        uses_temporary_table: false,
        has_plain_timestamps: false,
    };
    let foreign_key = |mut entry: Tokens<'_>| {
        entry.until("REFERENCES");
        let parent = session.name(&mut entry)?;
        let columns = entry.parentheses()?.list();
        let columns = columns.filter_map(|mut column| column.identifier().map(str::to_owned));
        Some(ForeignKey {
            parent,
            columns: columns.collect(),
            cascades_delete: entry.contains("ON DELETE CASCADE|SET"),
            sets_null: entry.contains("ON DELETE SET"),
            cascades_update: entry.contains("ON UPDATE CASCADE|SET"),
        })
        .filter(|foreign_key| foreign_key.cascades_delete || foreign_key.cascades_update)
    };
    tokens.until(")").list().filter_map(foreign_key).collect()
}
