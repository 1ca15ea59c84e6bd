//! Reports the tables whose updates and deletes PostgreSQL refuses because of the publication.

use anyhow::Result;
use postgres_protocol::escape::escape_identifier;

use super::config::Config;
use super::connection::{Connection, LOCKED, code};
use super::description::{Description, describe};
use super::publication;
use crate::status::Status;

const REASON: &str = "UpdatesRefused";
/// The published tables, captured or not, except the many that plainly have a usable key.
const CANDIDATES: &str = "p.oid IS NOT NULL AND (c.relkind = 'p' OR c.relreplident = 'n'
    OR (c.relreplident <> 'f' AND k.indimmediate IS NOT TRUE)
    OR EXISTS(SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''))";

/// Takes the excluded ones of these tables out of the source's own publication, and warns of the others.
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
        Err(error) if code(&error) == LOCKED => return Ok(()),
        tables => tables?,
    };
    let is_own = publication.follows_schemas && config.auto_create_publication;
    let mut names = Vec::new();
    let mut remedies = Vec::new();
    for table in &tables {
        let Some(harm) = publication::harm(table, Some(&publication), connection.version) else {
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
        remedies.push(remedy(harm, table, config));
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

/// It is short, because the operator shows 300 characters of a warning.
fn remedy(harm: String, table: &Description, config: &Config) -> String {
    let identity = if table.key.is_empty() || table.is_key_deferrable {
        "FULL"
    } else {
        "DEFAULT"
    };
    let part = table.parts.iter().find(|it| !it.has_identity);
    let mut text = part.map_or(harm, |it| {
        format!("run `ALTER TABLE {} REPLICA IDENTITY {identity}`", it.name)
    });
    text.extend(removal(table, config).map(|it| format!(", or end its capture with `{it}`")));
    text
}
