//! The object sinks with `layout: tables`, read by DuckDB.

mod databases;
mod records;
mod rows;
mod schemas;
mod values;
