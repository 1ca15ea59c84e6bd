//! The types of columns that `include_types` adds to records.

pub(crate) use crate::column_type::ColumnType;
