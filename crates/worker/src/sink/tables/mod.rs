//! `layout: tables`: the changes of each table as typed Parquet files, a view of its rows, and those
//! rows as one file.
//!
//! [`group()`] makes the objects of a batch. Once they are stored, [`Tables`] lists them in each table's
//! [`index`], from which both the view ([`sql`]) and the [`merge`] get the rows.

mod catalog;
mod change;
mod committer;
mod conversion;
mod file;
mod folder;
mod group;
mod index;
mod leaf;
mod merge;
mod misfits;
mod new_object;
mod numeric;
mod paths;
mod row;
mod schedule;
mod schema;
mod sql;
mod table;
mod topic_offsets;
mod uploads;
mod values;

pub(crate) use self::committer::Tables;
pub(crate) use self::group::group;
pub(crate) use self::merge::MergeSettings;
pub(crate) use self::new_object::NewObject;
pub(crate) use self::schema::TextType;
