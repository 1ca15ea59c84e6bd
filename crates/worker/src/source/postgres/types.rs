//! Maps the types of PostgreSQL to those of `metadata.columns`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::Deserialize;

use super::connection::Connection;
use super::pgoutput::TypeId;
use crate::column_type::ColumnType;

/// A domain or an array. Arrays that are not written with commas count as text.
#[derive(Deserialize)]
struct Derived {
    is_array: bool,
    base: u32,
    modifier: i32,
}

/// The types that the captured columns had when the stream started. With them, the stream goes on while the
/// server refuses new connections.
pub(crate) struct KnownTypes(BTreeMap<TypeId, ColumnType>);

impl KnownTypes {
    pub(crate) async fn read(connection: &mut Connection, ids: BTreeSet<TypeId>) -> Result<Self> {
        let ids = Vec::from_iter(ids);
        let types = resolve(connection, &ids).await?;
        Ok(Self(ids.into_iter().zip(types).collect()))
    }

    /// Returns `None` if only the catalog has one of the types.
    pub(crate) fn get(&self, columns: &[TypeId]) -> Option<Vec<ColumnType>> {
        let known = |id: &TypeId| built_in(id.oid, id.modifier).or_else(|| self.0.get(id).cloned());
        columns.iter().map(known).collect()
    }
}

/// Maps each type, and follows domains and arrays in `pg_type` down to a built-in type.
pub(crate) async fn resolve(
    connection: &mut Connection,
    columns: &[TypeId],
) -> Result<Vec<ColumnType>> {
    let mut types = Vec::new();
    for &TypeId {
        mut oid,
        mut modifier,
    } in columns
    {
        let mut arrays = 0;
        let element = loop {
            if let Some(known) = built_in(oid, modifier) {
                break known;
            }
            let sql = format!(
                "SELECT typtype <> 'd' AS is_array, typtypmod AS modifier,
                    CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END::int8 AS base
                FROM pg_type WHERE oid = {oid}
                    AND (typtype = 'd' OR typinput = 'array_in'::regproc AND typdelim = ',')"
            );
            let Some(derived) = connection.select::<Derived>(&sql).await?.pop() else {
                break ColumnType::Text;
            };
            arrays += usize::from(derived.is_array);
            oid = derived.base;
            modifier = modifier.max(derived.modifier);
        };
        types.push(match arrays {
            0 => element,
            1 => ColumnType::List(element.into()),
            // In a nested array, each element is a quoted array, which is kept as text.
            _ => ColumnType::List(ColumnType::Text.into()),
        });
    }
    Ok(types)
}

fn built_in(oid: u32, modifier: i32) -> Option<ColumnType> {
    Some(match oid {
        16 => ColumnType::Boolean,
        17 => ColumnType::Bytes,
        20 => ColumnType::Int64,
        21 => ColumnType::Int16,
        23 => ColumnType::Int32,
        25 | 1042 | 1043 => ColumnType::Text,
        114 | 3802 => ColumnType::Json,
        700 => ColumnType::Float32,
        701 => ColumnType::Float64,
        1082 => ColumnType::Date,
        1083 => ColumnType::Time,
        1114 => ColumnType::Timestamp,
        1184 => ColumnType::Timestamptz,
        // A negative scale comes out larger than any precision.
        1700 => u32::try_from(modifier.saturating_sub(4)).map_or(ColumnType::Numeric, |bits| {
            ColumnType::decimal(bits >> 16, bits & 0xFFFF)
        }),
        2950 => ColumnType::Uuid,
        _ => return None,
    })
}
