//! The SQL of a table's views, for DuckDB.
//!
//! Inside it, the table's columns are `value1`, `value2` and so on, so that no name collides.
//! `text1` is the text of a value that does not fit.
//!
//! Folding changes into rows takes kilobytes of memory for each. So in a table with a key, only the keys with
//! unmerged changes are folded, and the other merged rows pass through.

use super::conversion::Converted;
use super::conversion::{convert, list_as_text, number, type_name};
use super::index::{COPY, Index};
use super::paths::{INDEX, MERGED_SUFFIX, VIEW, WORK, placeholder};
use super::schema::Column;
use super::schema::Schema;
use crate::column_type::ColumnType;

/// The text by which changes are ordered.
const PLACE: &str = "log_position || chr(1) || lpad(log_sequence::VARCHAR, 19, '0')";
/// Whether a change is between the floor and the ceiling.
const IS_SHOWN: &str =
    "place > (SELECT floor FROM state) AND coalesce(place < (SELECT ceiling FROM state), true)";

/// Whether a view reads whole folders instead of the index.
pub(super) fn is_without_index(view: &[u8]) -> bool {
    view.starts_with(b"-- Written by rivven-worker for DuckDB, with the columns in ")
}

pub(super) struct View<'a> {
    pub(super) name: &'a str,
    /// The address of the table's folder.
    pub(super) url: &'a str,
    pub(super) index: &'a Index,
    pub(super) current: &'a Schema,
    /// `current` with the types that readers get.
    pub(super) shown: &'a Schema,
}

impl View<'_> {
    pub(super) fn sql(&self) -> String {
        let stored = self.current.stored_names();
        let shown = self.current.shown_names();
        let name = identifier(self.name);
        let with_unfit = identifier(&format!("{}+unfit", self.name));
        let version = &self.index.view;
        let listed = self.listed();
        let check = self.check();
        let inputs = self.inputs();
        let live = self.each(|n, name| self.live(n, name));
        let guard = self.guard();
        let rows = if self.current.keyed {
            format!("{}, {}", self.by_key(), self.with_passed_rows())
        } else {
            self.by_values()
        };
        let failures = self.each(|n, _| {
            let kind = type_name(&self.shown.columns[n - 1].kind);
            format!("failure::{kind} AS {}", identifier(&stored[n - 1]))
        });
        let values = self.each(|n, _| self.result(n).value);
        let texts = self.each(|n, name| {
            format!(
                "{{'key': {}, 'value': {}}}",
                literal(name),
                self.result(n).text
            )
        });
        let columns = self.each(|n, _| {
            format!(
                "{} AS {}",
                identifier(&stored[n - 1]),
                identifier(&shown[n - 1])
            )
        });
        format!(
            "-- Written by rivven-worker for DuckDB. Version {version}.

-- The current rows. A value that does not fit its type is NULL, and _rivven_unfit has its text.
CREATE OR REPLACE VIEW {with_unfit} AS
WITH RECURSIVE {listed}, {inputs}, changes AS (
  -- Each change once, from the last truncate to the beginning of an unfinished copy.
  SELECT *, {PLACE} AS place, if(is_tombstone, stored_key, sha256(stored_key)) AS row_key FROM inputs
  WHERE {IS_SHOWN}
  QUALIFY row_number() OVER (PARTITION BY log_position, log_sequence, operation ORDER BY is_tombstone DESC, len(absent), published_at DESC) = 1
), checked AS MATERIALIZED (
  SELECT CASE
{check}
{guard}
    END::VARCHAR AS failure
), live AS (
  -- Without the values of columns that were dropped later.
  SELECT operation, log_position, log_sequence, place, row_key, absent, is_tombstone,
    {live}
  FROM changes WHERE (FROM checked) IS NULL
), {rows}
-- This has no row. It makes a query fail even if DuckDB knows that no change matches its filter.
SELECT
    {failures},
  failure::MAP(VARCHAR, VARCHAR) AS _rivven_unfit
FROM checked WHERE failure IS NOT NULL
UNION ALL
SELECT
    {values},
  map_from_entries([entry FOR entry IN [
    {texts}
  ] IF entry.value IS NOT NULL])
FROM current_rows;

-- The same rows with only the table's columns.
CREATE OR REPLACE VIEW {name} AS
SELECT
    {columns}
FROM {with_unfit};

-- DuckDB skips the objects that are merged only if it needs at most this many others.
SET dynamic_or_filter_threshold = 10000;
"
        )
    }

    /// Reads the index, at each query.
    fn listed(&self) -> String {
        let path = |name: &str| literal(&format!("{}/{name}", self.url));
        let index = path(INDEX);
        let pages = path(&format!("{WORK}/*.json"));
        let entries = r#"'[{"name": "VARCHAR", "newest": "VARCHAR", "listed_at": "BIGINT"}]'"#;
        let folders = self.folders(|_| true).unwrap_or_default();
        let passed = self.index.passed_schemas().into_iter();
        let passed: Vec<_> = passed
            .map(|(id, _)| literal(&format!("{id}{MERGED_SUFFIX}")))
            .collect();
        let passed = passed.join(", ");
        format!(
            "state AS MATERIALIZED (
  SELECT content::JSON AS fields, left(filename, -length('{INDEX}')) AS root, fields->>'floor' AS floor, fields->>'$.copy.ceiling' AS ceiling
  FROM read_text({index})
), pages AS MATERIALIZED (
  SELECT page.name, content FROM (SELECT root, unnest(from_json(fields->'pages', {entries})) AS page FROM state)
  LEFT JOIN read_text({pages}) ON filename = root || page.name
), listed AS MATERIALIZED (
  SELECT root || entry.name AS path, entry.listed_at, regexp_extract(entry.name, '^[^./]+') AS folder,
    list_contains([{passed}], split_part(entry.name, '/', 1)) AS can_pass
  FROM state, (SELECT unnest(from_json(entries, {entries})) AS entry FROM (
    SELECT unnest([(fields->'changes'), (fields->'rows'), (fields->'tombstones')]) AS entries FROM state
    UNION ALL SELECT content::JSON FROM pages))
  WHERE entry.newest > floor AND {folders}
)"
        )
    }

    /// SQL that makes the view fail if it is outdated, or would lack rows.
    fn check(&self) -> String {
        let name = self.name;
        let version = literal(&self.index.view);
        let view = literal(&format!("{}/{VIEW}", self.url));
        let fail = |message: String| literal(&format!("{name} {message}"));
        let no_index = fail(format!("has no {INDEX}: restore it, or {COPY}"));
        let incomplete = fail("is incomplete, because ".into());
        let outdated = fail(format!("has changed: load {VIEW} again"));
        let lacks = self.lacks_object();
        // DuckDB finds the objects before it reads the index, which may list newer ones by then.
        let missing = "(SELECT min(path) FROM (SELECT name AS path FROM pages WHERE content IS NULL
        UNION ALL SELECT missing FROM inputs
        UNION ALL SELECT path FROM listed ANTI JOIN inputs USING (path) WHERE NOT can_pass AND listed_at <= epoch_ms(now())))";
        format!(
            "    WHEN NOT EXISTS (FROM state) THEN error({no_index})
    WHEN (SELECT fields->>'problem' FROM state) IS NOT NULL THEN error({incomplete} || (SELECT fields->>'problem' FROM state))
    WHEN (SELECT fields->>'view' FROM state) <> {version} OR EXISTS (FROM read_text({view}) WHERE NOT contains(content, {version}))
      THEN error({outdated})
    WHEN {missing} IS NOT NULL
      THEN error({lacks} || {missing})"
        )
    }

    /// The beginning of an error, which the object's path follows.
    fn lacks_object(&self) -> String {
        literal(&format!(
            "{} lacks an object: repeat the query, and if it fails again, restore the object or {COPY}: ",
            self.name
        ))
    }

    /// The value of a column in the view, and its text in `_rivven_unfit`.
    fn result(&self, n: usize) -> Converted {
        let Column { name, kind } = &self.shown.columns[n - 1];
        if *kind == self.current.columns[n - 1].kind {
            return Converted {
                value: format!("value{n}::{}", type_name(kind)),
                text: format!("text{n}"),
            };
        }
        if let ColumnType::List(element) = &self.current.columns[n - 1].kind {
            return list_as_text(&format!("value{n}"), &format!("text{n}"), element);
        }
        let too_long = literal(&format!(
            "{} has more digits in {name} than its type: after the next merge, load {VIEW} again",
            self.name
        ));
        number(&format!("value{n}"), kind, &too_long)
    }

    /// A list with an entry for each column, from its number and name.
    fn each(&self, entry: impl Fn(usize, &str) -> String) -> String {
        let columns = self.current.columns.iter().zip(1..);
        let entries: Vec<_> = columns.map(|(column, n)| entry(n, &column.name)).collect();
        entries.join(",\n    ")
    }

    /// The SQL for all that must be folded.
    fn inputs(&self) -> String {
        let sources = self.sources(self.index.schemas(), "*/**/[0-9]*", "NOT can_pass");
        let stored = format!("  SELECT *, NULL::VARCHAR AS missing FROM (\n{sources})");
        if !self.current.keyed {
            return format!("inputs AS MATERIALIZED (\n{stored}\n)");
        }
        let merged = self.merged();
        format!(
            "unmerged AS MATERIALIZED (
{stored}
), changed_keys AS MATERIALIZED (
  -- A tombstone has only the hash of its key.
  SELECT DISTINCT unnest([stored_key, sha256(stored_key)]) FROM unmerged WHERE stored_key IS NOT NULL
), changed_rows AS MATERIALIZED (
  FROM ({merged})
  WHERE missing IS NOT NULL OR stored_key IN (FROM changed_keys)
), inputs AS NOT MATERIALIZED (
  FROM unmerged UNION ALL FROM changed_rows
)"
        )
    }

    /// The query for merged rows and tombstones. It has a row with `missing` for each object that it has not
    /// found.
    fn merged(&self) -> String {
        let pattern = format!("{MERGED_SUFFIX}/[0-9]*");
        let sources = self.sources(self.index.passed_schemas(), &pattern, "can_pass");
        format!(
            "SELECT found.*, CASE WHEN found.path IS NULL THEN wanted.path END AS missing FROM (
{sources}
  ) AS found RIGHT JOIN (FROM listed WHERE can_pass) AS wanted ON found.path = wanted.path"
        )
    }

    /// The SQL that adds the merged rows of unchanged keys to the folded ones.
    fn with_passed_rows(&self) -> String {
        let merged = self.merged();
        let live = self.each(|n, name| self.live(n, name));
        let lacks = self.lacks_object();
        // This scan has its own listing, and a merge can delete objects after `checked` has found them. Each
        // column fails too, because DuckDB would otherwise apply a reader's filter first, and drop that row.
        let columns = self.each(|n, _| {
            format!("if(failure IS NULL, value{n}, error(failure)), if(failure IS NULL, text{n}, error(failure))")
        });
        format!(
            "passed AS (
  -- The merged rows that have not changed since. They are read a second time, so that they need no memory.
  SELECT {lacks} || missing AS failure, {PLACE} AS place,
    {live}
  FROM ({merged})
  WHERE (FROM checked) IS NULL AND if(missing IS NULL,
    NOT is_tombstone AND stored_key NOT IN (FROM changed_keys) AND {IS_SHOWN},
    error(failure))
), current_rows AS (
  FROM folded
  UNION ALL
  SELECT
    {columns}
  FROM passed
)"
        )
    }

    /// The query for the listed objects that meet `condition`. `pattern` follows the name of each schema.
    fn sources<'a>(
        &self,
        schemas: impl IntoIterator<Item = (&'a String, &'a Schema)>,
        pattern: &str,
        condition: &str,
    ) -> String {
        let sources = schemas.into_iter().map(|(id, schema)| {
            let source = self.source(id, schema, pattern);
            // With an empty list, DuckDB would open every object.
            format!("{source}\n  WHERE _rivven_path IN (SELECT listed.path FROM listed WHERE {condition} UNION ALL SELECT '')")
        });
        sources.collect::<Vec<_>>().join("\n  UNION ALL\n")
    }

    /// The query for the objects of one schema. Each is read separately, because DuckDB would round values to
    /// find a common type.
    fn source(&self, id: &str, schema: &Schema, pattern: &str) -> String {
        let stored = schema.stored_names();
        let columns = self.each(|n, name| {
            let to = &self.current.columns[n - 1].kind;
            let Converted { value, text } = match schema.find(name) {
                Some(index) => {
                    let column = format!("file.{}", identifier(&stored[index]));
                    let unfit = format!("_rivven_unfit[{}]", literal(name));
                    convert(&column, &unfit, &schema.columns[index].kind, to)
                }
                None => Converted {
                    value: format!("NULL::{}", type_name(to)),
                    text: "NULL::VARCHAR".to_owned(),
                },
            };
            format!("{value} AS value{n}, {text} AS text{n}")
        });
        // DuckDB takes the columns from the first object, so that is one which no merge deletes. It opens
        // only the listed ones of the others if it expects them to have more rows than the list.
        let names = [placeholder(id), format!("{id}{pattern}")];
        let files = names
            .map(|name| literal(&format!("{}/{name}", self.url)))
            .join(", ");
        format!(
            "  SELECT {} AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_absent AS absent, _rivven_path AS path,
    _rivven_offset IS NULL AS is_tombstone, _rivven_key AS stored_key,
    {columns}
  FROM read_parquet([{files}], explicit_cardinality = 100000000, hive_partitioning = false, filename = '_rivven_path') AS file",
            literal(id)
        )
    }

    /// The SQL for column `n`, without its values from before it was dropped. A column that is added again
    /// must not get them back.
    fn live(&self, n: usize, name: &str) -> String {
        let text = format!("CASE WHEN value{n} IS NULL THEN text{n} END");
        let without = self
            .index
            .schemas()
            .filter(|(_, schema)| schema.lacks(name));
        let sort_keys: Vec<_> = without
            .map(|(id, _)| format!("fields->>'/versions/{id}/shown/place'"))
            .collect();
        if sort_keys.is_empty() {
            return format!("value{n}, {text} AS text{n}");
        }
        let sort_keys = sort_keys.join(", ");
        let dropped = format!("place <= (SELECT greatest({sort_keys}) FROM state)");
        format!(
            "CASE WHEN {dropped} THEN NULL ELSE value{n} END AS value{n},
    CASE WHEN {dropped} THEN NULL ELSE {text} END AS text{n}"
        )
    }

    /// An SQL condition that selects the folders whose schema matches, or `None` if there are none.
    fn folders(&self, matches: impl Fn(&Schema) -> bool) -> Option<String> {
        let schemas = self.index.schemas().filter(|(_, schema)| matches(schema));
        let ids: Vec<_> = schemas.map(|(id, _)| literal(id)).collect();
        (!ids.is_empty()).then(|| format!("folder IN ({})", ids.join(", ")))
    }

    /// SQL that makes the view fail, instead of guessing, if the records do not identify the changed
    /// row.
    fn guard(&self) -> String {
        let name = self.name;
        let fail = |condition: &str, message: String| {
            format!(
                "    WHEN EXISTS (FROM changes WHERE {condition})\n      THEN error({})",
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
        let untyped = self.folders(|schema| !self.index.has_whole_rows(schema));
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

    /// The SQL that reduces the changes of a table with a key to its current rows.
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
), folded AS (
  -- Each value is from the last change that has it.
  SELECT
    {columns}
  FROM origins JOIN lives USING (row_key, since) WHERE operation <> 'delete' GROUP BY current_key
)"
        )
    }

    /// The same for a table without a key, whose rows are identified by all their values.
    fn by_values(&self) -> String {
        let columns = self.each(|n, _| format!("value{n}, text{n}"));
        format!(
            "counted AS (
  -- Without a key, a change removes one of the rows with its old values.
  SELECT *, CASE WHEN operation IN ('insert', 'update') THEN 1 ELSE -1 END AS step,
    sum(step) OVER (PARTITION BY
    {columns}
    ORDER BY place, step) AS copies
  FROM live WHERE NOT is_tombstone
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
