//! `layout: tables`: the changes of each table as typed Parquet files, a view of its rows, and those
//! rows as one file.
//!
//! [`group()`] makes the objects of a batch. Once they are stored, [`Tables`] lists them in each table's
//! [`index`], from which both the view ([`sql`]) and the [`merge`] get the rows.

mod addition;
mod catalog;
mod change;
mod conversion;
mod file;
mod folder;
mod group;
mod index;
mod ledger;
mod merge;
mod numeric;
mod paths;
mod replica;
mod row;
mod schema;
mod sql;
mod table;
mod uploads;
mod values;

pub(crate) use self::addition::Addition;
pub(crate) use self::group::group;
pub(crate) use self::merge::Merging;
pub(crate) use self::replica::Tables;
pub(crate) use self::schema::TextType;
