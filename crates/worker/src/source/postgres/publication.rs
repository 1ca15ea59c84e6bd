//! The publication, and the tables that the source adds to it.

use std::fmt::Display;

use anyhow::{Result, anyhow, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use super::config::Config;
use super::connection::Connection;
use super::description::{Description, SENDS_GENERATED_SINCE, describe};
use crate::source::rule::Rule;

/// New tables of `schemas` are added only to a publication with this comment. In any other publication,
/// the user has chosen which tables may leave the database.
const FOLLOWS_SCHEMAS: &str = "rivven-worker adds new tables";
/// With this comment, new tables are added even if `schemas` is not set.
const FOLLOWS_DATABASE: &str = "rivven-worker adds new tables of all schemas";

/// Whether the source has captured tables before.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Run {
    First,
    Later,
}

#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the columns of a query")]
pub(crate) struct Publication {
    /// Changes when the publication is recreated or its parameters are set.
    pub(crate) version: String,
    /// The kinds of changes that the publication omits.
    pub(crate) omits: String,
    /// It has one of the two comments.
    pub(crate) follows_schemas: bool,
    pub(crate) follows_database: bool,
    /// It has updates or deletes, which need a replica identity.
    pub(crate) needs_identity: bool,
    is_via_root: bool,
    sends_generated: bool,
}

/// Finds out whether `publication_name` is trimmed. Call it before the name is used.
pub(crate) async fn decide_name(connection: &mut Connection, config: &Config) -> Result<()> {
    let name = &config.publication_name;
    if !name.is_decided() {
        let sql = format!(
            "SELECT oid FROM pg_publication WHERE pubname = {}",
            escape_literal(name.untrimmed())
        );
        name.decide(!connection.execute(&sql).await?.is_empty());
    }
    Ok(())
}

pub(crate) async fn find(
    connection: &mut Connection,
    config: &Config,
) -> Result<Option<Publication>> {
    let sql = format!(
        "SELECT concat(oid, '/', xmin) AS version, pubviaroot AS is_via_root,
            pubupdate OR pubdelete AS needs_identity,
            concat_ws(', ', CASE WHEN NOT pubinsert THEN 'insert' END,
                CASE WHEN NOT pubupdate THEN 'update' END, CASE WHEN NOT pubdelete THEN 'delete' END,
                CASE WHEN NOT pubtruncate THEN 'truncate' END) AS omits,
            (comment IN ('{FOLLOWS_SCHEMAS}', '{FOLLOWS_DATABASE}')) IS TRUE AS follows_schemas,
            (comment = '{FOLLOWS_DATABASE}') IS TRUE AS follows_database,
            (to_jsonb(p) ->> 'pubgencols' = 's') IS TRUE AS sends_generated
        FROM pg_publication p, obj_description(oid, 'pg_publication') comment WHERE pubname = {}",
        escape_literal(&config.publication_name)
    );
    Ok(connection.select(&sql).await?.pop())
}

/// Returns the reason, if any, why publishing a table would make its updates and deletes fail.
pub(crate) fn identity_problem(
    table: &Description,
    publication: Option<&Publication>,
    version: u32,
) -> Option<String> {
    if let Some(leaf) = table.leaves.iter().find(|leaf| !leaf.has_identity) {
        let name = &leaf.name;
        return Some(if table.is_key_deferrable {
            format!("the primary key of {name} is deferrable: set REPLICA IDENTITY FULL")
        } else if table.key.is_empty() {
            format!("{name} has no primary key: add one, or set REPLICA IDENTITY FULL")
        } else {
            format!("{name} has no replica identity: set REPLICA IDENTITY DEFAULT")
        });
    }
    let is_full = table.leaves.iter().any(|leaf| leaf.is_full);
    let sends_generated = publication.is_some_and(|publication| publication.sends_generated);
    let column = table.attributes.iter().find(|column| {
        let is_sent = column.is_sent || (column.generated == "s" && sends_generated);
        let is_in_identity = is_full || column.is_in_key;
        version >= SENDS_GENERATED_SINCE
            && !column.generated.is_empty()
            && is_in_identity
            && !is_sent
    })?;
    let remedy = if column.generated == "s" {
        "give the publication the parameter publish_generated_columns = stored"
    } else {
        "use a primary key and REPLICA IDENTITY DEFAULT"
    };
    Some(format!(
        "its replica identity has the generated column {}: {remedy}",
        column.name
    ))
}

/// Fails if publishing the table would harm the application, or would not work.
pub(crate) fn check(
    table: &Description,
    publication: Option<&Publication>,
    config: &Config,
    version: u32,
) -> Result<()> {
    let name = format!("{}.{}", table.schema, table.name);
    // Today's partitions prove nothing, because a new one inherits a primary key but no replica identity.
    ensure!(
        !table.is_partitioned
            || table.has_immediate_primary_key
            || !config.selection.rules.is_empty(),
        "publishing {name} would make PostgreSQL refuse updates and deletes in its new partitions, because it has no primary key, or a deferrable one: add a primary key; or give each partition REPLICA IDENTITY FULL, and add the table to the publication"
    );
    if let Some(identity_problem) = identity_problem(table, publication, version) {
        bail!(
            "publishing {name} would make PostgreSQL refuse its updates and deletes, because {identity_problem}"
        );
    }
    ensure!(
        !table.is_partitioned || publication.is_none_or(|publication| publication.is_via_root),
        "{name} would be published under the names of its partitions: run `ALTER PUBLICATION {} SET (publish_via_partition_root = true)`",
        escape_identifier(&config.publication_name)
    );
    Ok(())
}

/// The problem of a table that the settings ask for, but that the source must not add to the publication.
pub(crate) fn left_out(config: &Config) -> String {
    let name = escape_identifier(&config.publication_name);
    let comment = comment(config);
    format!(
        "the publication {name} lacks the table: add it to that or to exclude_tables, or run `COMMENT ON PUBLICATION {name} IS '{comment}'` to let the source add all tables"
    )
}

/// The problem of a table that somebody has taken out of the publication.
pub(crate) fn removed(config: &Config) -> String {
    let name = escape_identifier(&config.publication_name);
    format!(
        "the table was removed from the publication {name}, so the source does not add it: add it to that or to exclude_tables"
    )
}

/// The problem of a table that is not in the publication, and has the rows of an excluded one.
pub(crate) fn has_excluded_rows(config: &Config) -> String {
    let name = escape_identifier(&config.publication_name);
    format!(
        "an excluded table is or was its parent or partition: add it to exclude_tables, or, to capture it, add it to the publication {name} and request a copy"
    )
}

/// The comment that lets the source add the tables that these settings select.
fn comment(config: &Config) -> &'static str {
    if config.schemas.is_empty() && config.selection.rules.is_empty() {
        FOLLOWS_DATABASE
    } else {
        FOLLOWS_SCHEMAS
    }
}

/// Says why a column that the rule names is not sent, if it is a generated one.
pub(crate) fn unsent_generated(rule: &Rule, table: &Description) -> Option<String> {
    let mut named = rule.named().filter_map(|name| table.attribute(name));
    let column = named.find(|it| !it.is_sent && !it.generated.is_empty())?;
    Some(format!(
        "PostgreSQL sends the generated column {:?} only from version {SENDS_GENERATED_SINCE} on, if it is stored and the publication has publish_generated_columns = stored",
        column.name
    ))
}

/// Adds all of the tables or none, and creates the publication if it is missing. Only in the first run does a
/// new publication get its [`comment`], because a later one may replace one that the user has made.
///
/// No table gets a column list, which would make the application's updates fail under `REPLICA IDENTITY FULL`.
pub(crate) async fn add(
    connection: &mut Connection,
    config: &Config,
    tables: &[&Description],
    run: Run,
) -> Result<()> {
    let names: Vec<_> = tables.iter().map(|table| table.sql_name()).collect();
    let publication = escape_identifier(&config.publication_name);
    let names = names.join(", ");
    let mut parameters = "publish_via_partition_root".to_owned();
    if connection.version >= SENDS_GENERATED_SINCE {
        parameters += ", publish_generated_columns = stored";
    }
    let create = format!("CREATE PUBLICATION {publication} FOR TABLE {names} WITH ({parameters})");
    let existing = find(connection, config).await?;
    let sql = match existing {
        Some(_) => format!("ALTER PUBLICATION {publication} ADD TABLE {names}"),
        None if run == Run::First => {
            let comment = comment(config);
            format!("{create}; COMMENT ON PUBLICATION {publication} IS '{comment}'")
        }
        None => create,
    };
    // The reason comes first, because a status cuts a long statement.
    let refusal = |reason: &dyn Display| {
        anyhow!("the source cannot publish tables ({reason}); as their owner, run `{sql}`")
    };
    ensure!(
        config.auto_create_publication,
        refusal(&"auto_create_publication is false")
    );
    let oids: Vec<_> = tables.iter().map(|table| table.oid.to_string()).collect();
    let result = async {
        // This lock does not hold up reads and writes. Autovacuum yields to it after a second.
        let begin = format!("BEGIN; SET LOCAL lock_timeout = '1500ms'; {sql}");
        connection
            .execute(&begin)
            .await
            .map_err(|error| refusal(&error))?;
        // Changes that arrive under the name of a partition or of its parent would match no rule.
        let condition = format!("c.oid IN ({})", oids.join(", "));
        for table in describe(connection, config, &condition).await? {
            ensure!(
                table.is_published,
                "{}.{} would be published under another name: list only the parent of partitions",
                table.schema,
                table.name
            );
        }
        Ok(())
    }
    .await;
    let end = if result.is_ok() { "COMMIT" } else { "ROLLBACK" };
    let ended = connection.execute(end).await;
    result.and(ended)?;
    if existing.is_none() && run == Run::Later {
        tracing::warn!(
            "the publication {publication} was missing, so the source has created it again; if a dump is being loaded, give pg_restore or pg_dump the option --no-publications, or the load fails because the publication already exists"
        );
    }
    Ok(())
}
