//! DuckDB's expressions that give a stored value the type that its column has now.
//!
//! DuckDB's casts round and cut, so each is applied only to text of a form that it keeps exactly.

use crate::column_type::ColumnType;

const DAY: &str = r"\d{4}-\d\d-\d\d";
const CLOCK: &str = r"\d\d:\d\d:\d\d(\.\d{1,6})?";

/// The two SQL expressions that a view has for each column.
pub(super) struct Converted {
    /// The value in the column's present type, or NULL if it does not fit.
    pub(super) value: String,
    /// The text that readers get in `_rivven_unfit` instead.
    pub(super) text: String,
}

pub(super) fn type_name(kind: &ColumnType) -> String {
    let name = match kind {
        ColumnType::Boolean => "BOOLEAN",
        ColumnType::Int16 => "SMALLINT",
        ColumnType::Int32 => "INTEGER",
        ColumnType::Int64 => "BIGINT",
        ColumnType::Uint64 => "UBIGINT",
        ColumnType::Float32 => "FLOAT",
        ColumnType::Float64 => "DOUBLE",
        ColumnType::Decimal { precision, scale } => &format!("DECIMAL({precision},{scale})"),
        ColumnType::Date => "DATE",
        ColumnType::Time => "TIME",
        ColumnType::Timestamp => "TIMESTAMP",
        ColumnType::Timestamptz => "TIMESTAMPTZ",
        ColumnType::Bytes => "BLOB",
        ColumnType::Uuid => "UUID",
        ColumnType::Json => "JSON",
        ColumnType::Text | ColumnType::Numeric => "VARCHAR",
        ColumnType::List(element) => &format!("{}[]", type_name(element)),
    };
    name.to_owned()
}

/// Converts `column` from the type `from` to `to`. `unfit` is the SQL for the text that was stored for values
/// that did not fit `from`.
pub(super) fn convert(column: &str, unfit: &str, from: &ColumnType, to: &ColumnType) -> Converted {
    use ColumnType::{Date, Float32, Float64, List, Time, Timestamp, Timestamptz};
    if from == to {
        let value = match to {
            // DuckDB has infinity and 24:00:00, which Parquet lacks.
            Date | Time | Timestamp | Timestamptz => {
                format!("coalesce({column}, {})", from_text(unfit, to))
            }
            _ => column.to_owned(),
        };
        return Converted {
            value,
            text: unfit.to_owned(),
        };
    }
    let text = format!("coalesce({unfit}, {})", to_text(column, from));
    let cast = format!("TRY_CAST({column} AS {})", type_name(to));
    let value = match (from, to) {
        // The databases keep the binary value, not its shortest text.
        (Float32, Float64) => cast,
        (List(old), List(new)) if **old != Timestamptz && **new != Timestamptz => {
            format!(
                "CASE WHEN TRY_CAST({cast} AS {}) IS NOT DISTINCT FROM {column} THEN {cast} END",
                type_name(from)
            )
        }
        _ => from_text(&text, to),
    };
    Converted { value, text }
}

/// Converts the text of a `numeric`. The query fails with the message `too_long` if a value has more digits
/// than `to`. That can happen until a merge has counted the digits of values from before the column became
/// `numeric`.
pub(super) fn number(text: &str, to: &ColumnType, too_long: &str) -> Converted {
    let value = from_text(text, to);
    if *to == ColumnType::Float64 {
        return Converted {
            value,
            text: text.to_owned(),
        };
    }
    let is_finite = format!(r"regexp_full_match({text}, '-?\d+(\.\d*)?')");
    Converted {
        value: format!("CASE WHEN {is_finite} THEN coalesce({value}, error({too_long})) END"),
        text: format!("CASE WHEN NOT {is_finite} THEN {text} END"),
    }
}

/// Writes a list in PostgreSQL's notation, as its values with several dimensions are written in `unfit`.
pub(super) fn list_as_text(list: &str, unfit: &str, element: &ColumnType) -> Converted {
    let text = to_text("element", element);
    let written = format!(
        r#"CASE WHEN element IS NULL THEN 'NULL'
      WHEN regexp_matches({text}, '(?i)^(null)?$|[{{}}"\\, ]') THEN '"' || replace(replace({text}, '\', '\\'), '"', '\"') || '"'
      ELSE {text} END"#
    );
    let elements = format!("coalesce(array_to_string([{written} FOR element IN {list}], ','), '')");
    Converted {
        value: format!("CASE WHEN {list} IS NULL THEN {unfit} ELSE '{{' || {elements} || '}}' END"),
        text: "NULL::VARCHAR".to_owned(),
    }
}

fn to_text(column: &str, kind: &ColumnType) -> String {
    match kind {
        ColumnType::Bytes => format!(r"'\x' || lower(hex({column}))"),
        // A cast would depend on the time zone of the reader.
        ColumnType::Timestamptz => {
            format!("make_timestamp(epoch_us({column}))::VARCHAR || '+00'")
        }
        // DuckDB leaves out the zero before the point.
        ColumnType::Decimal { precision, scale } if precision == scale => {
            format!("replace({column}::VARCHAR, '.', '0.')")
        }
        _ => format!("{column}::VARCHAR"),
    }
}

fn from_text(text: &str, kind: &ColumnType) -> String {
    let cast = format!("TRY_CAST({text} AS {})", type_name(kind));
    let only = |form: &str, value: &str| {
        format!("CASE WHEN regexp_full_match({text}, '{form}') THEN {value} END")
    };
    match kind {
        ColumnType::List(_) => format!("NULL::{}", type_name(kind)),
        ColumnType::Boolean => only("t|f|true|false|0|1", &cast),
        ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64 | ColumnType::Uint64 => {
            only(r"-?\d+(\.0+)?", &cast)
        }
        ColumnType::Decimal { scale, .. } => only(&format!(r"-?\d+(\.\d{{0,{scale}}}0*)?"), &cast),
        ColumnType::Date => only(&format!("{DAY}|-?infinity"), &cast),
        ColumnType::Time => only(CLOCK, &cast),
        ColumnType::Timestamp => only(&format!("{DAY}( {CLOCK})?|-?infinity"), &cast),
        ColumnType::Timestamptz => only(&format!(r"{DAY} {CLOCK}\+00|-?infinity"), &cast),
        ColumnType::Bytes => only(r"\\x([0-9a-f]{2})*", &format!("unhex(substr({text}, 3))")),
        ColumnType::Float32
        | ColumnType::Float64
        | ColumnType::Uuid
        | ColumnType::Json
        | ColumnType::Numeric
        | ColumnType::Text => cast,
    }
}
