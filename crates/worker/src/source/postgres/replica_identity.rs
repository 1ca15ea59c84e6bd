//! Reports the tables whose updates and deletes PostgreSQL refuses because of the publication.
//!
//! PostgreSQL refuses them for a published table that has no usable replica identity.

use anyhow::Result;
use postgres_protocol::escape::escape_identifier;

use super::config::Config;
use super::connection::{Connection, LOCK_NOT_AVAILABLE, sqlstate};
use super::description::{Description, describe};
use super::publication;
use crate::status::Status;

const REASON: &str = "UpdatesRefused";
/// A condition for [`describe`] that selects the published tables, captured or not, except those that plainly
/// have a usable key.
const CANDIDATES: &str = "p.oid IS NOT NULL AND (c.relkind = 'p' OR c.relreplident = 'n'
    OR (c.relreplident <> 'f' AND k.indimmediate IS NOT TRUE)
    OR EXISTS(SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''))";

/// Warns of the affected tables. One that is in `exclude_tables` is instead removed from the publication, if
/// the source manages that.
pub(super) async fn check(
    connection: &mut Connection,
    config: &Config,
    status: &Status,
) -> Result<()> {
    let publication = publication::find(connection, config).await?;
    let Some(publication) = publication.filter(|it| it.needs_identity) else {
        status.set_warning(REASON, None);
        return Ok(());
    };
    let tables = match describe(connection, config, CANDIDATES).await {
        Err(error) if sqlstate(&error) == LOCK_NOT_AVAILABLE => return Ok(()),
        tables => tables?,
    };
    let is_own = publication.follows_schemas && config.auto_create_publication;
    let mut names = Vec::new();
    let mut remedies = Vec::new();
    for table in &tables {
        let Some(identity_problem) =
            publication::identity_problem(table, Some(&publication), connection.version)
        else {
            continue;
        };
        let name = format!("{}.{}", table.schema, table.name);
        // If the user may not alter the publication, the warning has the statement.
        if is_own
            && config.selection.excludes(&table.schema, &table.name)
            && let Some(statement) = removal(table, config)
            && connection.execute(&statement).await.is_ok()
        {
            tracing::warn!(
                "the excluded table {name} was taken out of the publication, because PostgreSQL refused its updates and deletes"
            );
            continue;
        }
        names.push(name);
        remedies.push(remedy(identity_problem, table, config));
    }
    // All names come first, because a status cuts a long message.
    let message = (!names.is_empty()).then(|| {
        format!(
            "the publication makes the application's updates and deletes of {} fail: {}",
            names.join(", "),
            remedies.join("; and ")
        )
    });
    status.set_warning(REASON, message.as_deref());
    Ok(())
}

/// The statement that takes a table out of the publication, unless that has its whole schema or database.
fn removal(table: &Description, config: &Config) -> Option<String> {
    let publication = escape_identifier(&config.publication_name);
    let statement = format!(
        "ALTER PUBLICATION {publication} DROP TABLE {}",
        table.sql_name()
    );
    table.is_named_by_publication().then_some(statement)
}

/// What the user can do about one table. The text is short, because the operator shows 300 characters of a
/// warning.
fn remedy(identity_problem: String, table: &Description, config: &Config) -> String {
    let identity = if table.key.is_empty() || table.is_key_deferrable {
        "FULL"
    } else {
        "DEFAULT"
    };
    let leaf = table.leaves.iter().find(|it| !it.has_identity);
    let mut text = leaf.map_or(identity_problem, |it| {
        format!("run `ALTER TABLE {} REPLICA IDENTITY {identity}`", it.name)
    });
    text.extend(removal(table, config).map(|it| format!(", or end its capture with `{it}`")));
    text
}
