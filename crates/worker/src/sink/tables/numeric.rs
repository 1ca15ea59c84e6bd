//! Columns of the type `numeric`. Objects of changes hold them as text, and readers get the type that
//! holds all values that the column has had.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::row::Row;
use super::schema::Schema;
use crate::column_type::ColumnType;
use crate::json_array::serialize_as_array;

const PRECISION: u8 = 38;
/// The preferred number of decimals. It is generous, because each change of the type makes readers load the
/// view again.
const USUAL_SCALE: u8 = 9;

/// The numbers of digits before and after the decimal point.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
struct Width {
    whole: u8,
    fraction: u8,
}

serialize_as_array!(Width { whole, fraction });

/// The most digits before and after the point, by column.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Digits(BTreeMap<String, Width>);

impl Digits {
    pub(super) fn count(&mut self, schema: &Schema, numeric: &BTreeSet<String>, row: &Row) {
        for name in numeric {
            let text = schema.find(name).and_then(|index| row.cells[index].text());
            if let Some(digits) = text.and_then(count) {
                self.widen(name, digits);
            }
        }
    }

    pub(super) fn extend(&mut self, other: &Self) {
        for (name, digits) in &other.0 {
            self.widen(name, *digits);
        }
    }

    fn widen(&mut self, name: &str, width: Width) {
        let most = self.0.entry(name.to_owned()).or_default();
        most.whole = most.whole.max(width.whole);
        most.fraction = most.fraction.max(width.fraction);
    }

    /// The decimal type that holds all values of the column, if one does.
    pub(super) fn type_of(&self, name: &str) -> Option<ColumnType> {
        let Width { whole, fraction } = self.0.get(name).copied().unwrap_or_default();
        (whole.saturating_add(fraction) <= PRECISION).then(|| ColumnType::Decimal {
            precision: PRECISION,
            scale: USUAL_SCALE.clamp(fraction, PRECISION - whole),
        })
    }
}

pub(super) fn is_finite(text: &str) -> bool {
    count(text).is_some()
}

/// Returns `None` for `NaN` and `Infinity`.
fn count(text: &str) -> Option<Width> {
    let text = text.trim_start_matches(['-', '0']);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let length = |digits: &str| {
        let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.len().try_into().unwrap_or(u8::MAX))
    };
    Some(Width {
        whole: length(whole)?,
        fraction: length(fraction.trim_end_matches('0'))?,
    })
}
