//! Recognizes the tables of extensions, which a source captures only if the user has chosen them.
//!
//! Such a table can hold the rows of any other in a form that no mask matches. `pg_repack`, for example, logs each
//! changed row as one value.

use anyhow::Result;
use postgres_protocol::escape::escape_literal;

use super::config::Config;
use super::connection::Connection;
use super::pgoutput::Relation;

/// The SQL condition that a table or its schema is a member of an extension. The arguments give their OIDs.
pub(super) fn is_member(table: &str, schema: &str) -> String {
    format!(
        "EXISTS(SELECT FROM pg_depend WHERE deptype = 'e' AND (classid, objid) IN
            (('pg_class'::regclass, {table}), ('pg_namespace'::regclass, {schema})))"
    )
}

/// Whether the changes of this table belong to an extension, and arrive only because the publication has their
/// whole database or schema. The table may be gone by now, so its schema is found by name.
pub(super) async fn is_unchosen(
    connection: &mut Connection,
    config: &Config,
    relation: &Relation,
) -> Result<bool> {
    let oid = format!("{}::oid", relation.oid);
    let schema = escape_literal(&relation.schema);
    let schema = format!("(SELECT oid FROM pg_namespace WHERE nspname = {schema})");
    let sql = format!(
        "SELECT {} AND NOT EXISTS(SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
            WHERE pubname = {} AND prrelid = {oid})",
        is_member(&oid, &schema),
        escape_literal(&config.publication_name)
    );
    Ok(connection.execute(&sql).await? == ["t"])
}
