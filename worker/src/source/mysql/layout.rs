//! The columns of a table as the binary log describes them at the time of a change.

use anyhow::{Context, Result, bail, ensure};
use mysql_async::binlog::events::{OptionalMetaExtractor, OptionalMetadataField, TableMapEvent};
use mysql_async::binlog::row::BinlogRow;
use mysql_async::consts::ColumnType as Type;

use super::server::Server;
use super::values::{Kind, decode, encoding};
use crate::source::selection::Rule;
use crate::source::table::{Row, Table};

type Labels = Vec<Vec<u8>>;

pub(crate) struct Layout {
    pub(crate) table: Table,
    kinds: Vec<Kind>,
}

struct Column<'a> {
    kind: Type,
    metadata: &'a [u8],
    is_unsigned: bool,
    charset: &'a str,
    labels: Labels,
}

impl Layout {
    pub(crate) fn new(
        map: &TableMapEvent<'_>,
        server: &Server,
        rule: &Rule,
        topic: String,
        checked: &[String],
    ) -> Result<Self> {
        let metadata = OptionalMetaExtractor::new(map.iter_optional_meta())?;
        let names: Vec<String> = metadata
            .iter_column_name()
            .map(|name| Ok(name?.name().into_owned()))
            .collect::<Result<_>>()?;
        ensure!(
            names.len() as u64 == map.columns_count(),
            "the log has no column names: set binlog_row_metadata = FULL, and start over with another server_id"
        );
        let mut key = Vec::new();
        for index in metadata.iter_primary_key() {
            key.extend(names.get(usize::try_from(index?)?).cloned());
        }
        let table = Table::new(rule, topic, &names, &key, checked)?;

        // Each of these lists has entries only for the columns that it applies to.
        let mut unsigned = metadata.iter_signedness();
        let mut charsets = metadata.iter_charset();
        let mut label_charsets = metadata.iter_enum_and_set_charset();
        let [mut enums, mut sets] = labels(map)?.map(Vec::into_iter);
        let mut kinds = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let kind = map
                .get_column_type(index)?
                .context("a column has no type")?;
            let (collation, labels) = match kind {
                Type::MYSQL_TYPE_ENUM => (label_charsets.next(), enums.next()),
                Type::MYSQL_TYPE_SET => (label_charsets.next(), sets.next()),
                Type::MYSQL_TYPE_GEOMETRY if server.is_mariadb => (charsets.next(), None),
                _ if kind.is_character_type() => (charsets.next(), None),
                _ => (None, None),
            };
            let column = Column {
                kind,
                metadata: map.get_column_metadata(index).unwrap_or_default(),
                is_unsigned: kind.is_numeric_type() && unsigned.next() == Some(true),
                charset: collation
                    .transpose()?
                    .and_then(|id| server.charsets.get(&id))
                    .map_or("unknown", String::as_str),
                labels: labels.unwrap_or_default(),
            };
            kinds.push(if table.needs(index) {
                column.meaning().with_context(|| format!("column {name}"))?
            } else {
                Kind::Unused
            });
        }
        Ok(Self { table, kinds })
    }

    pub(crate) fn row(&self, row: BinlogRow) -> Result<Row<'static>> {
        ensure!(
            row.len() == self.kinds.len(),
            "a row lacks columns: use binlog_row_image = FULL in all sessions"
        );
        let cell = |(value, kind): (_, &Kind)| match (kind, mysql_async::Value::try_from(value)) {
            (Kind::Unused, _) => kind.cell(mysql_async::Value::NULL),
            (_, Ok(value)) => kind.cell(value),
            (_, Err(_)) => bail!(
                "a JSON value is partial or holds SQL types: clear binlog_row_value_options, or exclude the column"
            ),
        };
        row.unwrap()
            .into_iter()
            .zip(&self.kinds)
            .map(cell)
            .collect()
    }
}

impl Column<'_> {
    fn meaning(&self) -> Result<Kind> {
        let labels = || {
            self.labels
                .iter()
                .map(|label| decode(encoding(self.charset)?, label))
                .collect::<Result<_>>()
        };
        Ok(match (self.kind, self.metadata) {
            (Type::MYSQL_TYPE_ENUM, _) => Kind::Enum(labels()?),
            (Type::MYSQL_TYPE_SET, _) => Kind::Set(labels()?),
            (Type::MYSQL_TYPE_INT24, _) if !self.is_unsigned => Kind::SignedMediumInt,
            (Type::MYSQL_TYPE_YEAR, _) => Kind::Year,
            (Type::MYSQL_TYPE_DATE | Type::MYSQL_TYPE_NEWDATE, _) => Kind::Date,
            (Type::MYSQL_TYPE_TIMESTAMP2, _) => Kind::UnixTime,
            // The library decodes negative values of these wrongly.
            (Type::MYSQL_TYPE_TIME2, [1 | 2]) => {
                bail!("TIME(1) and TIME(2) are unsupported: use TIME(3), or exclude the column")
            }
            (Type::MYSQL_TYPE_TIME | Type::MYSQL_TYPE_TIMESTAMP | Type::MYSQL_TYPE_DATETIME, _) => {
                bail!("the time format of MySQL 5.5 is unsupported: rebuild the table")
            }
            (Type::MYSQL_TYPE_STRING, &[_, length]) if self.charset == "binary" => Kind::Binary {
                length: length.into(),
            },
            (Type::MYSQL_TYPE_BIT | Type::MYSQL_TYPE_GEOMETRY, _) => Kind::Binary { length: 0 },
            (Type::MYSQL_TYPE_VECTOR, _) => bail!("VECTOR is unsupported: exclude the table"),
            _ if self.charset == "binary" => Kind::Binary { length: 0 },
            _ if self.kind.is_character_type() => Kind::Text(encoding(self.charset)?),
            _ => Kind::Plain,
        })
    }
}

/// The labels of the `ENUM` columns, and those of the `SET` columns.
fn labels(map: &TableMapEvent<'_>) -> Result<[Vec<Labels>; 2]> {
    let (mut enums, mut sets) = (Vec::new(), Vec::new());
    for field in map.iter_optional_meta() {
        match field? {
            OptionalMetadataField::EnumStrValue(columns) => {
                for column in columns.iter_values() {
                    enums.push(
                        column?
                            .values()
                            .iter()
                            .map(|label| label.value_raw().to_vec())
                            .collect(),
                    );
                }
            }
            OptionalMetadataField::SetStrValue(columns) => {
                for column in columns.iter_values() {
                    sets.push(
                        column?
                            .values()
                            .iter()
                            .map(|label| label.value_raw().to_vec())
                            .collect(),
                    );
                }
            }
            _ => {}
        }
    }
    Ok([enums, sets])
}
