//! Decodes the `TABLE_MAP` event, which precedes row events and describes the table's columns at that time.

use anyhow::{Context, Result, bail};

use super::bytes::Reader;
use super::effect::Name;
use super::field_type;

// The optional metadata fields of a table map, under MySQL's names.
const SIGNEDNESS: u8 = 1;
const DEFAULT_CHARSET: u8 = 2;
const COLUMN_CHARSET: u8 = 3;
const COLUMN_NAME: u8 = 4;
const SET_STR_VALUE: u8 = 5;
const ENUM_STR_VALUE: u8 = 6;
const SIMPLE_PRIMARY_KEY: u8 = 8;
const PRIMARY_KEY_WITH_PREFIX: u8 = 9;
const ENUM_AND_SET_DEFAULT_CHARSET: u8 = 10;
const ENUM_AND_SET_COLUMN_CHARSET: u8 = 11;

/// The type of a column, with what is needed to find the end of a value.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Type {
    Integer {
        bytes: usize,
    },
    Year,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bit {
        bytes: usize,
    },
    Date,
    Time {
        decimals: u8,
    },
    DateTime {
        decimals: u8,
    },
    Timestamp {
        decimals: u8,
    },
    Enum {
        bytes: usize,
    },
    Set {
        bytes: usize,
    },
    /// `CHAR` and `BINARY`.
    Fixed {
        bytes: usize,
    },
    /// Each value is preceded by its length, which takes `prefix` bytes.
    Variable {
        prefix: usize,
        is_compressed: bool,
    },
    Json {
        prefix: usize,
    },
    Geometry {
        prefix: usize,
    },
    Vector {
        prefix: usize,
    },
    /// A time in the format of MySQL 5.5.
    Obsolete {
        bytes: usize,
    },
}

pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: Type,
    pub(crate) is_unsigned: bool,
    pub(crate) collation: Option<u16>,
    /// The values of an `ENUM` or a `SET`.
    pub(crate) labels: Vec<Vec<u8>>,
}

pub(crate) struct TableMap {
    pub(crate) columns: Vec<Column>,
    /// The indexes of the primary key's columns.
    pub(crate) key: Vec<usize>,
    /// False without `binlog_row_metadata = FULL`.
    pub(crate) has_names: bool,
}

/// The number by which a table map and the rows after it name their table.
pub(crate) fn table_id(data: &[u8]) -> Result<u64> {
    Reader(data).number(6)
}

pub(crate) fn table_name(data: &[u8]) -> Result<Name> {
    read_name(&mut Reader(data))
}

fn read_name(reader: &mut Reader<'_>) -> Result<Name> {
    // Skips the table ID and the flags.
    reader.take(8)?;
    let mut part = || -> Result<String> {
        let text = String::from_utf8_lossy(reader.counted(1)?).into_owned();
        reader.byte()?;
        Ok(text)
    };
    Ok(Name {
        schema: part()?,
        table: part()?,
    })
}

impl TableMap {
    pub(crate) fn parse(data: &[u8], is_mariadb: bool) -> Result<Self> {
        let mut reader = Reader(data);
        read_name(&mut reader)?;
        let codes = reader.packed_bytes()?;
        let mut metadata = Reader(reader.packed_bytes()?);
        // Skips the bitmap of the nullable columns.
        reader.take(codes.len().div_ceil(8))?;
        let column = |code: &u8| {
            Ok(Column {
                name: String::new(),
                kind: read_type(*code, &mut metadata)?,
                is_unsigned: false,
                collation: None,
                labels: Vec::new(),
            })
        };
        let mut map = Self {
            columns: codes.iter().map(column).collect::<Result<_>>()?,
            key: Vec::new(),
            has_names: false,
        };
        while !reader.is_empty() {
            let field = reader.byte()?;
            map.read_field(field, Reader(reader.packed_bytes()?), is_mariadb)?;
        }
        Ok(map)
    }

    /// Reads one optional metadata field, which has entries only for the columns that it applies to.
    fn read_field(&mut self, field: u8, mut reader: Reader<'_>, is_mariadb: bool) -> Result<()> {
        use Type::{Decimal, Double, Enum, Fixed, Float, Integer, Set, Variable, Vector, Year};
        let applies = |kind: Type| match field {
            SIGNEDNESS => matches!(
                kind,
                Integer { .. } | Year | Float | Double | Decimal { .. }
            ),
            DEFAULT_CHARSET | COLUMN_CHARSET if matches!(kind, Type::Geometry { .. }) => is_mariadb,
            DEFAULT_CHARSET | COLUMN_CHARSET => {
                matches!(kind, Fixed { .. } | Variable { .. } | Vector { .. })
            }
            SET_STR_VALUE => matches!(kind, Set { .. }),
            ENUM_STR_VALUE => matches!(kind, Enum { .. }),
            ENUM_AND_SET_DEFAULT_CHARSET | ENUM_AND_SET_COLUMN_CHARSET => {
                matches!(kind, Enum { .. } | Set { .. })
            }
            _ => true,
        };
        let columns = self.columns.iter_mut();
        let mut columns: Vec<_> = columns.filter(|column| applies(column.kind)).collect();
        match field {
            // Whether each numeric column is unsigned.
            SIGNEDNESS => {
                for (index, column) in columns.into_iter().enumerate() {
                    let byte = reader.0.get(index / 8).context("a column has no sign")?;
                    column.is_unsigned = byte << (index % 8) & 0x80 != 0;
                }
            }
            // The default collation, and the columns that differ from it.
            DEFAULT_CHARSET | ENUM_AND_SET_DEFAULT_CHARSET => {
                let usual = reader.packed()?.try_into()?;
                for column in &mut columns {
                    column.collation = Some(usual);
                }
                while !reader.is_empty() {
                    let column = columns.get_mut(reader.packed()?);
                    column.context("a collation has no column")?.collation =
                        Some(reader.packed()?.try_into()?);
                }
            }
            // The collation of each column.
            COLUMN_CHARSET | ENUM_AND_SET_COLUMN_CHARSET => {
                for column in columns {
                    column.collation = Some(reader.packed()?.try_into()?);
                }
            }
            COLUMN_NAME => {
                for column in columns {
                    column.name = String::from_utf8_lossy(reader.packed_bytes()?).into_owned();
                }
                self.has_names = true;
            }
            SET_STR_VALUE | ENUM_STR_VALUE => {
                for column in columns {
                    for _ in 0..reader.packed()? {
                        column.labels.push(reader.packed_bytes()?.to_vec());
                    }
                }
            }
            // The primary key, without and with the lengths of prefixes.
            SIMPLE_PRIMARY_KEY | PRIMARY_KEY_WITH_PREFIX => {
                while !reader.is_empty() {
                    self.key.push(reader.packed()?);
                    if field == PRIMARY_KEY_WITH_PREFIX {
                        reader.packed()?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn read_type(code: u8, metadata: &mut Reader<'_>) -> Result<Type> {
    Ok(match code {
        field_type::TINY => Type::Integer { bytes: 1 },
        field_type::SHORT => Type::Integer { bytes: 2 },
        field_type::INT24 => Type::Integer { bytes: 3 },
        field_type::LONG => Type::Integer { bytes: 4 },
        field_type::LONGLONG => Type::Integer { bytes: 8 },
        field_type::FLOAT => metadata.byte().map(|_| Type::Float)?,
        field_type::DOUBLE => metadata.byte().map(|_| Type::Double)?,
        field_type::TIMESTAMP => Type::Obsolete { bytes: 4 },
        field_type::TIME => Type::Obsolete { bytes: 3 },
        field_type::DATETIME => Type::Obsolete { bytes: 8 },
        field_type::DATE | field_type::NEWDATE => Type::Date,
        field_type::YEAR => Type::Year,
        field_type::BIT => {
            let [bits, bytes] = metadata.array()?;
            Type::Bit {
                bytes: usize::from(bytes) + usize::from(bits > 0),
            }
        }
        field_type::TIMESTAMP2 => Type::Timestamp {
            decimals: metadata.byte()?.min(6),
        },
        field_type::DATETIME2 => Type::DateTime {
            decimals: metadata.byte()?.min(6),
        },
        field_type::TIME2 => Type::Time {
            decimals: metadata.byte()?.min(6),
        },
        field_type::VARCHAR | field_type::VARCHAR_COMPRESSED => Type::Variable {
            prefix: if metadata.length(2)? < 256 { 1 } else { 2 },
            is_compressed: code == field_type::VARCHAR_COMPRESSED,
        },
        // A `TEXT` is logged as a `BLOB` with a collation.
        field_type::BLOB_COMPRESSED | field_type::BLOB => Type::Variable {
            prefix: metadata.length(1)?,
            is_compressed: code == field_type::BLOB_COMPRESSED,
        },
        field_type::VECTOR => Type::Vector {
            prefix: metadata.length(1)?,
        },
        field_type::JSON => Type::Json {
            prefix: metadata.length(1)?,
        },
        field_type::GEOMETRY => Type::Geometry {
            prefix: metadata.length(1)?,
        },
        field_type::NEWDECIMAL => Type::Decimal {
            precision: metadata.byte()?,
            scale: metadata.byte()?,
        },
        field_type::STRING => match (metadata.byte()?, metadata.length(1)?) {
            (field_type::ENUM, bytes) => Type::Enum { bytes },
            (field_type::SET, bytes) => Type::Set { bytes },
            // The high bits of the length are stored, inverted, in two bits of the type.
            (high, low) => Type::Fixed {
                bytes: usize::from(!high & 0x30) << 4 | low,
            },
        },
        _ => bail!("a column has the unknown type {code}"),
    })
}
