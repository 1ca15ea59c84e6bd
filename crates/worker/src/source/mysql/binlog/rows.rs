//! Splits an event of changed rows into values, without decoding them.

use std::borrow::Cow;

use anyhow::{Result, bail, ensure};

use super::bytes::{Reader, has_bit, inflate};
use super::map::{TableMap, Type};
use super::scalars::decimal_bytes;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Action {
    Insert,
    Update,
    Delete,
}

/// The stored bytes of each column, or `None` for NULL.
pub(crate) type Image<'a> = Vec<Option<&'a [u8]>>;

// The types of row events. MySQL writes version 2, and MariaDB version 1, which it can compress.
const WRITE_V1: u8 = 23;
const UPDATE_V1: u8 = 24;
const DELETE_V1: u8 = 25;
const WRITE_V2: u8 = 30;
const UPDATE_V2: u8 = 31;
const DELETE_V2: u8 = 32;
const WRITE_COMPRESSED_V1: u8 = 166;
const UPDATE_COMPRESSED_V1: u8 = 167;
const DELETE_COMPRESSED_V1: u8 = 168;
const WRITE_COMPRESSED_V2: u8 = 169;
const UPDATE_COMPRESSED_V2: u8 = 170;
const DELETE_COMPRESSED_V2: u8 = 171;
/// MySQL's update that has only the changed parts of JSON values.
const PARTIAL_UPDATE: u8 = 39;

/// What an event of this type does, if it has rows.
pub(crate) fn action(code: u8) -> Option<Action> {
    match code {
        WRITE_V1 | WRITE_V2 | WRITE_COMPRESSED_V1 | WRITE_COMPRESSED_V2 => Some(Action::Insert),
        UPDATE_V1 | UPDATE_V2 | UPDATE_COMPRESSED_V1 | UPDATE_COMPRESSED_V2 | PARTIAL_UPDATE => {
            Some(Action::Update)
        }
        DELETE_V1 | DELETE_V2 | DELETE_COMPRESSED_V1 | DELETE_COMPRESSED_V2 => Some(Action::Delete),
        _ => None,
    }
}

pub(crate) struct Rows<'a> {
    map: &'a TableMap,
    action: Action,
    images: Cow<'a, [u8]>,
}

impl<'a> Rows<'a> {
    /// Returns `None` if the event lacks columns or parts of values.
    pub(crate) fn parse(code: u8, data: &'a [u8], map: &'a TableMap) -> Result<Option<Self>> {
        if code == PARTIAL_UPDATE {
            return Ok(None);
        }
        let Some(action) = action(code) else {
            return Ok(None);
        };
        let mut reader = Reader(data);
        // Skips the table ID and the flags.
        reader.take(8)?;
        if matches!(code, WRITE_V2..=DELETE_V2 | WRITE_COMPRESSED_V2..=DELETE_COMPRESSED_V2) {
            // Skips the extra data of version 2, whose length includes its own two bytes.
            let length = reader.length(2)?;
            reader.take(length.saturating_sub(2))?;
        }
        let count = reader.packed()?;
        ensure!(
            count == map.columns.len() && count > 0,
            "the rows do not fit their table"
        );
        // Each row image has a bitmap of the columns that are present. An update has two images.
        let bitmaps = if action == Action::Update { 2 } else { 1 };
        for _ in 0..bitmaps {
            let present = reader.take(count.div_ceil(8))?;
            if !(0..count).all(|index| has_bit(present, index)) {
                return Ok(None);
            }
        }
        let images = match code {
            WRITE_COMPRESSED_V1..=DELETE_COMPRESSED_V2 => inflate(reader.0)?.into(),
            _ => reader.0.into(),
        };
        Ok(Some(Self {
            map,
            action,
            images,
        }))
    }

    /// Each row before and after its change. The iterator ends at the first error.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Result<[Option<Image<'_>>; 2]>> {
        let mut rest = Reader(&self.images);
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let change = self.change(&mut rest);
            if change.is_err() {
                rest = Reader(&[]);
            }
            Some(change)
        })
    }

    fn change<'b>(&self, reader: &mut Reader<'b>) -> Result<[Option<Image<'b>>; 2]> {
        let mut unless = |action| {
            (self.action != action)
                .then(|| self.image(reader))
                .transpose()
        };
        Ok([unless(Action::Insert)?, unless(Action::Delete)?])
    }

    fn image<'b>(&self, reader: &mut Reader<'b>) -> Result<Image<'b>> {
        let columns = &self.map.columns;
        let nulls = reader.take(columns.len().div_ceil(8))?;
        let mut image = Vec::with_capacity(columns.len());
        for (index, column) in columns.iter().enumerate() {
            let has_value = !has_bit(nulls, index);
            image.push(has_value.then(|| value(column.kind, reader)).transpose()?);
        }
        Ok(image)
    }
}

fn value<'a>(kind: Type, reader: &mut Reader<'a>) -> Result<&'a [u8]> {
    let fraction = |decimals: u8| usize::from(decimals).div_ceil(2);
    let length = match kind {
        Type::Integer { bytes }
        | Type::Bit { bytes }
        | Type::Enum { bytes }
        | Type::Set { bytes }
        | Type::Obsolete { bytes } => bytes,
        Type::Year => 1,
        Type::Date => 3,
        Type::Float => 4,
        Type::Double => 8,
        Type::Decimal { precision, scale } if scale <= precision => decimal_bytes(precision, scale),
        Type::Decimal { .. } => bail!("a decimal has more decimals than digits"),
        Type::Time { decimals } => 3 + fraction(decimals),
        Type::Timestamp { decimals } => 4 + fraction(decimals),
        Type::DateTime { decimals } => 5 + fraction(decimals),
        Type::Fixed { bytes } => reader.length(if bytes < 256 { 1 } else { 2 })?,
        Type::Variable { prefix, .. }
        | Type::Json { prefix }
        | Type::Geometry { prefix }
        | Type::Vector { prefix } => reader.length(prefix)?,
    };
    reader.take(length)
}
