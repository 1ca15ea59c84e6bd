//! Columns of the type `numeric`. Objects of changes hold them as text, and readers get the type that
//! holds all values that the column has had.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::row::Row;
use super::schema::Schema;
use crate::column_type::ColumnType;

const PRECISION: u8 = 38;
/// Enough for most columns, because each change of the type makes readers load the view again.
const USUAL_SCALE: u8 = 9;

/// The most digits before and after the point, by column.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Digits(BTreeMap<String, (u8, u8)>);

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

    fn widen(&mut self, name: &str, (whole, fraction): (u8, u8)) {
        let most = self.0.entry(name.to_owned()).or_default();
        *most = (most.0.max(whole), most.1.max(fraction));
    }

    pub(super) fn type_of(&self, name: &str) -> ColumnType {
        let (whole, fraction) = self.0.get(name).copied().unwrap_or_default();
        if whole.saturating_add(fraction) > PRECISION {
            return ColumnType::Float64;
        }
        ColumnType::Decimal {
            precision: PRECISION,
            scale: USUAL_SCALE.clamp(fraction, PRECISION - whole),
        }
    }
}

/// Returns `None` for `NaN` and `Infinity`.
fn count(text: &str) -> Option<(u8, u8)> {
    let text = text.trim_start_matches(['-', '0']);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let length = |digits: &str| {
        let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.len().try_into().unwrap_or(u8::MAX))
    };
    length(whole).zip(length(fraction.trim_end_matches('0')))
}
