//! Converts values from the binary log's storage format to text.

use anyhow::{Result, bail};

use super::bytes::{Reader, has_bit, inflate, little_endian, signed};
use super::charset::Charset;
use super::json;
use super::map::{Column, Type};
use super::scalars::Fraction;
use super::scalars::{date, decimal, packed, packed_date_time, packed_time, timestamp};

/// Converts one value. The text must equal what a copy of the table reads for it.
pub(crate) fn text(column: &Column, charset: &Charset, bytes: &[u8]) -> Result<String> {
    let is_binary = matches!(charset, Charset::Binary);
    Ok(match column.kind {
        Type::Integer { .. } if column.is_unsigned => little_endian(bytes).to_string(),
        Type::Integer { .. } => signed(bytes).to_string(),
        Type::Year => match Reader(bytes).number(1)? {
            0 => "0".to_owned(),
            year => (1900 + year).to_string(),
        },
        Type::Float => f32::from_le_bytes(bytes.try_into()?).to_string(),
        Type::Double => f64::from_le_bytes(bytes.try_into()?).to_string(),
        Type::Decimal { precision, scale } => decimal(precision, scale, bytes)?,
        Type::Date => {
            // From the lowest bit on, a date has 5 bits for the day, 4 for the month, and then the year.
            let day = little_endian(bytes);
            date(day >> 9, day >> 5 & 15, day & 31)
        }
        Type::Time { .. } => packed_time(packed(bytes, 3)?, Fraction::UnlessZero),
        Type::DateTime { .. } => packed_date_time(packed(bytes, 5)?, Fraction::UnlessZero),
        Type::Timestamp { .. } => timestamp(bytes)?,
        // Index 0 is the empty text that stands for an invalid value.
        Type::Enum { .. } => {
            let index = usize::try_from(little_endian(bytes))?.checked_sub(1);
            let label = index.and_then(|index| column.labels.get(index));
            charset.decode(label.map_or(&[], Vec::as_slice))
        }
        Type::Set { .. } => {
            let labels = column.labels.iter().enumerate();
            let members = labels.filter(|(bit, _)| has_bit(bytes, *bit));
            let members = members.map(|(_, label)| label.as_slice());
            if is_binary {
                charset.decode(&members.collect::<Vec<_>>().join(&b','))
            } else {
                let members: Vec<_> = members.map(|label| charset.decode(label)).collect();
                members.join(",")
            }
        }
        // The log drops the trailing zero bytes of `BINARY`.
        Type::Fixed { bytes: length } if is_binary => {
            charset.decode(bytes) + &"00".repeat(length.saturating_sub(bytes.len()))
        }
        Type::Variable {
            is_compressed: true,
            ..
        } => match bytes {
            [] => charset.decode(&[]),
            [0, plain @ ..] => charset.decode(plain),
            _ => charset.decode(&inflate(bytes)?),
        },
        Type::Fixed { .. } | Type::Variable { .. } => charset.decode(bytes),
        Type::Bit { .. } | Type::Geometry { .. } => Charset::Binary.decode(bytes),
        Type::Json { .. } => json::text(bytes)?,
        Type::Vector { .. } => bail!("VECTOR is unsupported: exclude the column"),
        Type::Obsolete { .. } => {
            bail!("the time format of MySQL 5.5 is unsupported: rebuild the table")
        }
    })
}
