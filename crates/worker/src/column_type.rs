//! The types in `metadata.columns`, which sources write and sinks read. They are the same for all
//! databases.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum ColumnType {
    Boolean,
    Int16,
    Int32,
    Int64,
    Uint64,
    Float32,
    Float64,
    /// Create it with [`Self::decimal`].
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// A decimal number with any number of digits.
    Numeric,
    Date,
    Time,
    Timestamp,
    Timestamptz,
    Bytes,
    Uuid,
    Json,
    Text,
    /// Its elements are never lists.
    List(Box<Self>),
}

const NAMES: [(ColumnType, &str); 15] = [
    (ColumnType::Boolean, "boolean"),
    (ColumnType::Int16, "int16"),
    (ColumnType::Int32, "int32"),
    (ColumnType::Int64, "int64"),
    (ColumnType::Uint64, "uint64"),
    (ColumnType::Float32, "float32"),
    (ColumnType::Float64, "float64"),
    (ColumnType::Numeric, "numeric"),
    (ColumnType::Date, "date"),
    (ColumnType::Time, "time"),
    (ColumnType::Timestamp, "timestamp"),
    (ColumnType::Timestamptz, "timestamptz"),
    (ColumnType::Bytes, "bytes"),
    (ColumnType::Uuid, "uuid"),
    (ColumnType::Json, "json"),
];

impl ColumnType {
    /// [`Self::Numeric`], if the number does not fit the 128-bit decimals of Parquet's readers.
    pub(crate) fn decimal(precision: u32, scale: u32) -> Self {
        match (precision.try_into(), scale.try_into()) {
            (Ok(precision @ 1..=38), Ok(scale)) if scale <= precision => {
                Self::Decimal { precision, scale }
            }
            _ => Self::Numeric,
        }
    }

    fn parse_scalar(name: &str) -> Option<Self> {
        if let Some((kind, _)) = NAMES.into_iter().find(|(_, known)| *known == name) {
            return Some(kind);
        }
        let digits = name.strip_prefix("decimal(")?.strip_suffix(')')?;
        let (precision, scale) = digits.split_once(',')?;
        Some(Self::decimal(precision.parse().ok()?, scale.parse().ok()?))
    }
}

impl Display for ColumnType {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(formatter, "decimal({precision},{scale})"),
            Self::List(element) => write!(formatter, "list<{element}>"),
            _ => {
                let known = NAMES.into_iter().find(|(kind, _)| kind == self);
                formatter.write_str(known.map_or("text", |(_, name)| name))
            }
        }
    }
}

/// An unknown type, as from a newer source, is text, which holds every value.
impl From<String> for ColumnType {
    fn from(name: String) -> Self {
        let scalar = |name| Self::parse_scalar(name).unwrap_or(Self::Text);
        match name
            .strip_prefix("list<")
            .and_then(|rest| rest.strip_suffix('>'))
        {
            Some(element) => Self::List(scalar(element).into()),
            None => scalar(&name),
        }
    }
}

impl From<ColumnType> for String {
    fn from(kind: ColumnType) -> Self {
        kind.to_string()
    }
}
