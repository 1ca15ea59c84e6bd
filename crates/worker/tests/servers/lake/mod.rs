//! The object sinks with `layout: tables`, read by DuckDB.

mod benchmark;
mod databases;
mod gate;
mod merges;
mod misfits;
mod passed_rows;
mod quiet;
mod records;
mod rows;
mod schemas;
mod stored;
mod stores;
mod values;
mod whole;
