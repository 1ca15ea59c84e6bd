//! A change of a row, as a database has logged it.

use std::borrow::Cow;

#[derive(Clone, PartialEq)]
pub(crate) enum Cell<'a> {
    Null,
    Text(Cow<'a, str>),
    /// The database did not send the value.
    Absent,
    /// The bytes are not UTF-8. That is an error only if the column is published.
    Invalid,
}

impl<'a> Cell<'a> {
    pub(crate) fn from_bytes(bytes: &'a [u8]) -> Self {
        str::from_utf8(bytes).map_or(Self::Invalid, |text| Self::Text(text.into()))
    }

    pub(crate) fn into_owned(self) -> Cell<'static> {
        match self {
            Self::Null => Cell::Null,
            Self::Text(text) => Cell::Text(text.into_owned().into()),
            Self::Absent => Cell::Absent,
            Self::Invalid => Cell::Invalid,
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Null | Self::Absent | Self::Invalid => None,
        }
    }
}

pub(crate) type Row<'a> = Vec<Cell<'a>>;

pub(crate) enum Change<'a> {
    Insert(Row<'a>),
    Update(Option<Row<'a>>, Row<'a>),
    Delete(Row<'a>),
    Truncate,
}
