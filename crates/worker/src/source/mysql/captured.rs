//! The definition of one captured table.

use anyhow::Result;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, from_row};

use super::binlog::charset::Charset;
use super::binlog::definition::Definition;
use super::binlog::effect::Name;
use super::connection::quote;
use super::server::Server;
use crate::column_type::ColumnType;
use crate::source::rule::{Inputs, Rule, Visibility};
use crate::source::table::Table;

/// The values of `information_schema.tables.table_type` that can be captured.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TableType {
    Base,
    /// MariaDB keeps the old versions of its rows in the table.
    SystemVersioned,
}

pub(crate) struct Column {
    pub(crate) name: String,
    /// The type's name in `information_schema.columns`, such as `varchar`.
    pub(super) data_type: String,
    /// The character set for decoding the column's bytes. `None` if it is not supported.
    pub(super) charset: Option<Charset>,
    pub(super) collation: Option<Collation>,
    kind: ColumnType,
    is_key: bool,
    is_row_end: bool,
    is_generated: bool,
    /// Why its values cannot be read from the log.
    unsupported: Option<&'static str>,
}

/// The index of a table's key, if a copy can read the rows in its order.
pub(super) struct Index {
    pub(super) name: String,
    pub(super) parts: Vec<KeyPart>,
}

/// One column of an index.
pub(super) struct KeyPart {
    /// The column's position in the table.
    pub(super) position: usize,
    pub(super) is_descending: bool,
}

pub(super) struct Collation {
    pub(super) charset: String,
    pub(super) name: String,
}

/// A row of `information_schema.statistics`, which describes one column of an index.
struct IndexPart {
    index: String,
    /// `None` for an expression.
    column: Option<String>,
    is_descending: Option<bool>,
    /// The index has only a prefix or a hash of the column.
    is_partial: bool,
}

pub(crate) struct CapturedTable {
    pub(crate) rule: Rule,
    pub(crate) columns: Vec<Column>,
    pub(crate) key: Vec<String>,
    pub(super) has_primary_key: bool,
    pub(super) index: Option<Index>,
    /// In a system-versioned MariaDB table, the column with the end of a row's validity.
    pub(super) row_end: Option<String>,
    /// Why the table cannot be captured as it is.
    pub(super) problem: Option<String>,
    pub(super) estimated_rows: Option<u64>,
    /// The table's engine is `InnoDB`, which has consistent snapshots.
    pub(super) has_snapshots: bool,
    pub(super) definition: Definition,
}

pub(super) fn sql_name(name: &Name) -> String {
    format!("{}.{}", quote(&name.schema), quote(&name.table))
}

impl CapturedTable {
    /// Returns `None` if the table no longer exists.
    pub(super) async fn load(
        connection: &mut Conn,
        server: &Server,
        rule: Rule,
        table_type: TableType,
    ) -> Result<Option<Self>> {
        let columns = describe(connection, server, &rule).await?;
        if columns.is_empty() {
            return Ok(None);
        }
        let row_end = columns.iter().find(|column| column.is_row_end);
        let row_end = row_end.map_or("row_end", |column| &column.name).to_owned();
        let key = columns.iter().filter(|it| it.is_key && !it.is_row_end);
        let mut table = Self {
            key: key.map(|column| column.name.clone()).collect(),
            has_primary_key: false,
            index: None,
            row_end: (table_type == TableType::SystemVersioned).then_some(row_end),
            problem: None,
            estimated_rows: None,
            has_snapshots: true,
            definition: Definition::default(),
            columns,
            rule,
        };
        table.index = table.find_index(connection).await?;
        table.problem = table.columns.iter().find_map(|column| {
            let is_needed =
                column.is_key || table.rule.visibility(&column.name) != Visibility::Excluded;
            let reason = column.unsupported.filter(|_| is_needed)?;
            Some(format!(
                "the column {} of {} {reason}, or exclude the column or the table",
                column.name,
                table.rule.name()
            ))
        });
        Ok(Some(table))
    }

    /// Finds the unique index on exactly the key's columns, and notes whether there is a primary key.
    async fn find_index(&mut self, connection: &mut Conn) -> Result<Option<Index>> {
        let sql = "SELECT index_name, column_name, collation = 'D', sub_part IS NOT NULL OR index_type <> 'BTREE'
            FROM information_schema.statistics WHERE table_schema = ? AND table_name = ? AND non_unique = 0
            ORDER BY index_name <> 'PRIMARY', index_name, seq_in_index";
        let parse = |(index, column, is_descending, is_partial)| IndexPart {
            index,
            column,
            is_descending,
            is_partial,
        };
        let mut parts = connection
            .exec_map(sql, (&self.rule.schema, &self.rule.table), parse)
            .await?;
        self.has_primary_key = parts.iter().any(|part| part.index == "PRIMARY");
        parts.retain(|part| part.column.is_none() || part.column != self.row_end);
        // A prefix index does not order whole values, and a float has no exact literal.
        let part = |part: &IndexPart| {
            let name = part
                .column
                .as_ref()
                .filter(|name| self.key.contains(name) && !part.is_partial)?;
            let index = self
                .columns
                .iter()
                .position(|column| column.name == *name)?;
            let is_float = matches!(
                self.columns[index].kind,
                ColumnType::Float32 | ColumnType::Float64
            );
            (!is_float).then_some(KeyPart {
                position: index,
                is_descending: part.is_descending == Some(true),
            })
        };
        let mut indexes = parts.chunk_by(|a, b| a.index == b.index);
        Ok(indexes.find_map(|index| {
            let parts: Vec<_> = index.iter().map(part).collect::<Option<_>>()?;
            (parts.len() == self.key.len()).then(|| Index {
                name: index[0].index.clone(),
                parts,
            })
        }))
    }

    pub(super) fn name(&self) -> Name {
        Name {
            schema: self.rule.schema.clone(),
            table: self.rule.table.clone(),
        }
    }

    pub(super) fn has_generated_column(&self) -> bool {
        self.columns.iter().any(|it| it.is_generated)
    }

    pub(super) fn has_date_column(&self) -> bool {
        use ColumnType::{Date, Timestamp, Timestamptz};
        let mut types = self.types();
        types.any(|it| matches!(it, Date | Timestamp | Timestamptz))
    }

    /// They come from the definition, because MySQL's `information_schema` garbles the names in an expression
    /// unless they are ASCII. If the user may not read the definition, every column counts as an input.
    pub(super) fn inputs(&self) -> Inputs {
        let entry = |column: &Column| {
            let inputs = self.definition.inputs(&column.name).cloned();
            let inputs = inputs.unwrap_or_else(|| self.names().into_iter().collect());
            (column.name.clone(), inputs)
        };
        let generated = self.columns.iter().filter(|it| it.is_generated);
        generated.map(entry).collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.columns
            .iter()
            .map(|column| column.name.clone())
            .collect()
    }

    /// The encoder for the table's copied rows.
    pub(crate) fn table(&self, topic: String) -> Table {
        Table::new(&self.rule, topic, &self.names(), &self.key)
    }

    pub(super) fn types(&self) -> impl Iterator<Item = ColumnType> {
        self.columns.iter().map(|column| column.kind.clone())
    }
}

async fn describe(connection: &mut Conn, server: &Server, rule: &Rule) -> Result<Vec<Column>> {
    let sql = "SELECT column_name, data_type, column_type, column_key = 'PRI', generation_expression,
            character_set_name, collation_name, numeric_precision, numeric_scale
        FROM information_schema.columns WHERE table_schema = ? AND table_name = ? ORDER BY ordinal_position";
    let rows = connection.exec(sql, (&rule.schema, &rule.table)).await?;
    Ok(rows.into_iter().map(|row| column(row, server)).collect())
}

/// Reads a row of [`describe`].
fn column(row: Row, server: &Server) -> Column {
    let (name, data_type, full_type, is_key, expression, charset, collation, precision, scale) =
        from_row::<(_, String, Vec<u8>, _, Option<Vec<u8>>, _, _, _, _)>(row);
    // The labels of a binary `ENUM` need not be text.
    let full_type = String::from_utf8_lossy(&full_type);
    let expression = expression.unwrap_or_default();
    let expression = String::from_utf8_lossy(&expression);
    let is_row_end = expression == "ROW END";
    let is_generated = !matches!(&*expression, "" | "ROW START" | "ROW END");
    let collation =
        Option::zip(charset, collation).map(|(charset, name)| Collation { charset, name });
    let charset = match (&collation, data_type.as_str()) {
        (_, "decimal" | "json") => server.charsets.named("utf8mb4"),
        (Some(Collation { charset, .. }), _) => server.charsets.named(charset),
        (None, _) => Some(Charset::Binary),
    };
    let integer = |bytes| integer_type(bytes, full_type.contains("unsigned"));
    let kind = match data_type.as_str() {
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "year" => ColumnType::Int16,
        "float" => ColumnType::Float32,
        "double" => ColumnType::Float64,
        "decimal" => Option::zip(precision, scale)
            .map_or(ColumnType::Text, |(precision, scale)| {
                ColumnType::decimal(precision, scale)
            }),
        "date" => ColumnType::Date,
        "datetime" => ColumnType::Timestamp,
        "timestamp" => ColumnType::Timestamptz,
        "json" => ColumnType::Json,
        // A `TIME` can be negative, and longer than a day.
        "time" => ColumnType::Text,
        _ if matches!(charset, Some(Charset::Binary)) => ColumnType::Bytes,
        _ => ColumnType::Text,
    };

    let is_obsolete = ["/* mariadb-5.3 */", "/* 5.5 binary format */"];
    let unsupported = if charset.is_none() {
        Some("has an unsupported character set: convert it to utf8mb4")
    } else if data_type == "vector" {
        Some("is a VECTOR, which is unsupported: change its type")
    } else if is_obsolete.iter().any(|mark| full_type.ends_with(mark)) {
        Some("has the time format of MySQL 5.5: rebuild the table with ALTER TABLE … FORCE")
    } else {
        None
    };
    Column {
        name,
        data_type,
        charset,
        collation,
        kind,
        is_key,
        is_row_end,
        is_generated,
        unsupported,
    }
}

/// The smallest type that holds every value.
pub(super) fn integer_type(bytes: usize, is_unsigned: bool) -> ColumnType {
    // The types up to 64 bits are signed, so an unsigned column needs a wider one.
    let needed = if is_unsigned { bytes + 1 } else { bytes };
    match needed {
        ..=2 => ColumnType::Int16,
        3..=4 => ColumnType::Int32,
        5..=8 => ColumnType::Int64,
        _ => ColumnType::Uint64,
    }
}
