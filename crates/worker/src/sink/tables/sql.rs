//! The SQL of a table's views, for DuckDB.
//!
//! Inside it, the table's columns are `value1`, `value2` and so on, so that no name collides.
//! `text1` is the text of a value that does not fit.

use std::collections::BTreeMap;

use super::conversion::{convert, type_name};
use super::schema::Schema;

/// The remedy that every error message of a view suggests.
const COPY: &str = "copy the table again with rivven-worker copy";

/// The first line of a view. The sink reads it to learn which schema a stored view uses.
pub(super) fn header(current: &str) -> String {
    format!("-- Written by rivven-worker for DuckDB, with the columns in {current}.json.\n")
}

pub(super) struct View<'a> {
    pub(super) name: &'a str,
    /// The address of the table's folder.
    pub(super) url: &'a str,
    /// The table's schemas, by folder name.
    pub(super) schemas: &'a BTreeMap<String, Schema>,
    pub(super) current_id: &'a str,
    pub(super) current: &'a Schema,
}

impl View<'_> {
    pub(super) fn sql(&self) -> String {
        let (stored, shown) = (self.current.stored_names(), self.current.shown_names());
        let (name, with_unfit) = (
            identifier(self.name),
            identifier(&format!("{}+unfit", self.name)),
        );
        let sources: Vec<_> = self
            .schemas
            .iter()
            .map(|(id, schema)| self.source(id, schema))
            .collect();
        let (header, sources) = (header(self.current_id), sources.join("\n  UNION ALL\n"));
        let (live, guard) = (self.each(|n, name| self.live(n, name)), self.guard());
        let rows = if self.current.keyed {
            self.by_key()
        } else {
            self.by_values()
        };
        let values = self.each(|n, _| {
            let kind = type_name(&self.current.columns[n - 1].1);
            format!("value{n}::{kind} AS {}", identifier(&stored[n - 1]))
        });
        let texts = self.each(|n, name| format!("{{'key': {}, 'value': text{n}}}", literal(name)));
        let columns = self.each(|n, _| {
            format!(
                "{} AS {}",
                identifier(&stored[n - 1]),
                identifier(&shown[n - 1])
            )
        });
        format!(
            "{header}
-- The current rows. A value that does not fit its type is NULL, and _rivven_unfit has its text.
CREATE OR REPLACE VIEW {with_unfit} AS
WITH RECURSIVE stored AS (
{sources}
), changes AS (
  -- Each change once.
  SELECT *, log_position || chr(1) || lpad(log_sequence::VARCHAR, 19, '0') AS place FROM stored
  QUALIFY row_number() OVER (PARTITION BY log_position, log_sequence, operation ORDER BY published_at DESC) = 1
), truncated AS (
  SELECT coalesce(max(place), '') FROM changes WHERE operation = 'truncate'
), live AS (
  -- Those after the last truncate, without the values of columns that were dropped later.
  SELECT operation, log_position, log_sequence, place, row_key, absent,
    {live}
  FROM changes
  WHERE place > (FROM truncated) AND CASE
{guard}
    ELSE true END
), {rows}
SELECT
    {values},
  map_from_entries([entry FOR entry IN [
    {texts}
  ] IF entry.value IS NOT NULL]) AS _rivven_unfit
FROM current_rows;

-- The same rows with only the table's columns.
CREATE OR REPLACE VIEW {name} AS
SELECT
    {columns}
FROM {with_unfit};
"
        )
    }

    /// A list with an entry for each column, from its number and name.
    fn each(&self, entry: impl Fn(usize, &str) -> String) -> String {
        let columns = self.current.columns.iter().zip(1..);
        let entries: Vec<_> = columns.map(|((name, _), n)| entry(n, name)).collect();
        entries.join(",\n    ")
    }

    /// Each folder is read separately, because DuckDB would round values to find a common type.
    fn source(&self, id: &str, schema: &Schema) -> String {
        let stored = schema.stored_names();
        let columns = self.each(|n, name| {
            let to = &self.current.columns[n - 1].1;
            let (value, text) = match schema.find(name) {
                Some(index) => {
                    let column = format!("file.{}", identifier(&stored[index]));
                    let unfit = format!("_rivven_unfit[{}]", literal(name));
                    convert(&column, &unfit, &schema.columns[index].1, to)
                }
                None => (
                    format!("NULL::{}", type_name(to)),
                    "NULL::VARCHAR".to_owned(),
                ),
            };
            format!("{value} AS value{n}, {text} AS text{n}")
        });
        let files = literal(&format!("{}/{id}/**/*.parquet", self.url));
        format!(
            "  SELECT {} AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_key AS row_key, _rivven_absent AS absent,
    {columns}
  FROM read_parquet({files}, hive_partitioning = false) AS file",
            literal(id)
        )
    }

    /// A column that is added again does not get its old values back.
    fn live(&self, n: usize, name: &str) -> String {
        let text = format!("CASE WHEN value{n} IS NULL THEN text{n} END");
        let Some(folders) = self.folders(|schema| !schema.partial && schema.find(name).is_none())
        else {
            return format!("value{n}, {text} AS text{n}");
        };
        let dropped = format!("place <= (SELECT max(place) FROM changes WHERE {folders})");
        format!(
            "CASE WHEN {dropped} THEN NULL ELSE value{n} END AS value{n},
    CASE WHEN {dropped} THEN NULL ELSE {text} END AS text{n}"
        )
    }

    /// An SQL condition that selects the folders whose schema matches, or `None` if there are none.
    fn folders(&self, matches: impl Fn(&Schema) -> bool) -> Option<String> {
        let schemas = self.schemas.iter().filter(|(_, schema)| matches(schema));
        let ids: Vec<_> = schemas.map(|(id, _)| literal(id)).collect();
        (!ids.is_empty()).then(|| format!("folder IN ({})", ids.join(", ")))
    }

    /// SQL that makes the view fail, instead of guessing, if the records do not identify the changed
    /// row.
    fn guard(&self) -> String {
        let name = self.name;
        let fail = |condition: &str, message: String| {
            // Use a subquery, because a user's filter could hide the bad change from a per-row check.
            format!(
                "    WHEN EXISTS (FROM changes WHERE place > (FROM truncated) AND ({condition}))\n      THEN error({})",
                literal(&message)
            )
        };
        let other_kind = if self.current.keyed {
            "row_key IS NULL"
        } else {
            "row_key IS NOT NULL"
        };
        let mixed = fail(
            other_kind,
            format!("{name} has changes with and without a key: {COPY}"),
        );
        if self.current.keyed {
            return mixed;
        }
        // For a delete without types, only the other schemas show whether it has the whole row.
        let is_whole = |delete: &Schema| {
            let mut tables = self.schemas.values().filter(|schema| !schema.partial);
            tables.any(|table| {
                table
                    .columns
                    .iter()
                    .all(|(name, _)| delete.find(name).is_some())
            })
        };
        let untyped = self.folders(|schema| schema.partial && !is_whole(schema));
        let incomplete = fail(
            &format!(
                "len(absent) > 0 OR {}",
                untyped.as_deref().unwrap_or("false")
            ),
            format!(
                "a change of {name} has neither a key nor the whole old row: publish the key's columns unmasked or set REPLICA IDENTITY FULL, and {COPY}"
            ),
        );
        // A copy already includes earlier changes, and without a key they cannot be matched to rows.
        let overtaken = fail(
            "NOT is_copied AND place < (SELECT max(place) FROM changes WHERE is_copied)",
            format!(
                "{name} has no key and changed during its copy: {COPY} while nobody writes to it"
            ),
        );
        format!("{mixed}\n{incomplete}\n{overtaken}")
    }

    fn by_key(&self) -> String {
        let columns = self.each(|n, name| {
            let filter = format!("FILTER (NOT list_contains(absent, {}))", literal(name));
            format!(
                "arg_max_null(value{n}, place) {filter} AS value{n},
    arg_max_null(text{n}, place) {filter} AS text{n}"
            )
        });
        format!(
            "lives AS (
  -- A key can belong to one row after another. Each begins with an insert.
  SELECT *, max(CASE WHEN operation = 'insert' THEN place ELSE '' END) OVER (PARTITION BY row_key ORDER BY place) AS since FROM live
), moves AS (
  -- A change of the key is a delete and an insert, which lacks the large values.
  SELECT inserted.since, deleted.row_key AS old_key, deleted.since AS old_since
  FROM lives AS inserted JOIN lives AS deleted
    ON deleted.log_position = inserted.log_position AND deleted.log_sequence = inserted.log_sequence - 1
  WHERE inserted.operation = 'insert' AND len(inserted.absent) > 0 AND deleted.operation = 'delete'
), origins (current_key, row_key, since) AS (
  -- The rows that exist, under all keys that they have had.
  SELECT row_key, row_key, max(since) FROM lives GROUP BY row_key HAVING arg_max(operation, place) <> 'delete'
  UNION ALL
  SELECT current_key, old_key, old_since FROM origins JOIN moves USING (since)
), current_rows AS (
  -- Each value is from the last change that has it.
  SELECT
    {columns}
  FROM origins JOIN lives USING (row_key, since) WHERE operation <> 'delete' GROUP BY current_key
)"
        )
    }

    fn by_values(&self) -> String {
        let columns = self.each(|n, _| format!("value{n}, text{n}"));
        format!(
            "counted AS (
  -- Without a key, a change removes one of the rows with its old values.
  SELECT *, CASE WHEN operation IN ('insert', 'update') THEN 1 ELSE -1 END AS step,
    sum(step) OVER (PARTITION BY
    {columns}
    ORDER BY place, step) AS copies
  FROM live
), current_rows AS (
  SELECT * FROM counted
  QUALIFY step = 1 AND copies = min(copies) OVER (PARTITION BY
    {columns}
    ORDER BY place DESC, step DESC)
)"
        )
    }
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
