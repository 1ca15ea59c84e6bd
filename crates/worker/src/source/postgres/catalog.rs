//! Finds the tables to capture, and the problems that prevent capturing a table.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use postgres_protocol::escape::escape_literal;

use super::config::Config;
use super::connection::{Connection, LOCKED, code};
use super::description::{Description, describe};
use super::pgoutput::Lsn;
use super::publication::{self, Publication};
use super::snapshot::Snapshot;
use crate::source::selection::{Rule, Selection, Visibility};

pub(crate) struct Captured {
    pub(crate) rule: Rule,
    pub(crate) topic: String,
    pub(crate) description: Description,
}

impl Captured {
    /// Without a visible key, consumers cannot distinguish a repeated record from a second row.
    pub(crate) fn has_visible_key(&self) -> bool {
        let key = &self.description.key;
        !key.is_empty()
            && key
                .iter()
                .all(|it| self.rule.visibility(it) == Visibility::Visible)
    }
}

/// The OIDs of the tables that the source has captured before, by name.
pub(crate) type Known = BTreeMap<String, u32>;

/// The result of reading the catalog once.
pub(crate) struct Survey {
    /// The end of the WAL before and after the catalog was read.
    pub(crate) between: (Lsn, Lsn),
    pub(crate) publication: Option<Publication>,
    /// The selected tables, also those that are not published.
    pub(crate) tables: Vec<Captured>,
    /// Why selected tables are not in `tables`, by name.
    pub(crate) problems: BTreeMap<String, String>,
    /// The server's major version.
    pub(crate) version: u32,
}

impl Survey {
    /// Changes nothing in the database.
    pub(crate) async fn take(
        connection: &mut Connection,
        config: &Config,
        selection: &Selection,
        known: &Known,
    ) -> Result<Self> {
        let before = Snapshot::take(connection).await?.flushed;
        let publication = publication::find(connection, config).await?;
        let takes_all = match &publication {
            Some(publication) => publication.follows_schemas && !config.schemas.is_empty(),
            None => known.is_empty(),
        };
        let (mut tables, mut problems) = (Vec::new(), BTreeMap::new());
        for rule in &selection.rules {
            let name = rule.name();
            let problem = format!(
                "the table {name} does not exist, or is unlogged: create it, or correct tables"
            );
            problems.insert(name, problem);
        }
        for description in describe(connection, config, &condition(config, selection)).await? {
            let Some(rule) = selection.rule(&description.schema, &description.name) else {
                continue;
            };
            let name = rule.name();
            // A table that the user has removed from the publication is not added again.
            let is_successor = known
                .get(&name)
                .is_some_and(|oid| *oid != description.oid || publication.is_none());
            let is_listed = problems.remove(&name).is_some();
            if !(is_listed || description.is_published || is_successor || takes_all) {
                continue;
            }
            match rule.check_columns(&description.columns) {
                Ok(()) => tables.push(Captured {
                    topic: selection.topic(&config.database, &rule),
                    rule,
                    description,
                }),
                Err(error) => drop(problems.insert(name, error.to_string())),
            }
        }
        if !selection.rules.is_empty() {
            add_heirs(connection, config, &mut tables, &problems).await?;
        }
        Ok(Self {
            between: (before, Snapshot::take(connection).await?.flushed),
            publication,
            tables,
            problems,
            version: connection.version,
        })
    }

    /// Adds a problem for each known table that has left the publication by becoming unlogged.
    pub(crate) async fn add_unlogged(
        &mut self,
        connection: &mut Connection,
        known: &Known,
    ) -> Result<()> {
        let sql = "SELECT oid FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'";
        let unlogged = connection.execute(sql).await?;
        for (name, oid) in known {
            if unlogged.contains(&oid.to_string())
                && !self.tables.iter().any(|it| it.rule.name() == *name)
            {
                self.problems.insert(
                    name.clone(),
                    "it is unlogged: run SET LOGGED on it".to_owned(),
                );
            }
        }
        Ok(())
    }

    pub(crate) fn unpublished(&self) -> impl Iterator<Item = &Captured> {
        let tables = self.tables.iter();
        tables.filter(|table| !table.description.is_published)
    }

    pub(crate) fn check(&self, table: &Captured, config: &Config) -> Result<()> {
        let publication = self.publication.as_ref();
        publication::check(&table.description, publication, config, self.version)
    }

    fn require_tables(&self) -> Result<()> {
        if let Some(problem) = self.problems.values().next() {
            bail!("{problem}");
        }
        ensure!(
            !self.tables.is_empty(),
            "there is no table to capture: check schemas and the publication"
        );
        Ok(())
    }
}

/// Adds the tables that inherit from the listed ones, whose queries return their rows too. Each has
/// its own stream, because a key is not unique across them.
async fn add_heirs(
    connection: &mut Connection,
    config: &Config,
    tables: &mut Vec<Captured>,
    problems: &BTreeMap<String, String>,
) -> Result<()> {
    let mut next = 0;
    while let Some(parent) = tables.get(next) {
        next += 1;
        if parent.description.heirs.is_empty() {
            continue;
        }
        // The rules of two parents could contradict each other.
        let condition = format!(
            "c.oid IN (SELECT inhrelid FROM pg_inherits GROUP BY 1 HAVING bool_and(inhparent = {}))
                AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')",
            parent.description.oid
        );
        let heir = |description: Description| {
            let name = (&*description.schema, &*description.name);
            let rule = parent
                .rule
                .for_heir(name, &parent.topic, &parent.description.columns);
            let is_listed = problems.contains_key(&rule.name())
                || tables
                    .iter()
                    .any(|it| it.description.oid == description.oid);
            let fits = description.row_filter == parent.description.row_filter
                && !description.key.iter().any(|it| rule.is_added_by_heir(it))
                && rule.check_columns(&description.columns).is_ok();
            (fits && !is_listed).then(|| Captured {
                rule,
                topic: parent.topic.clone(),
                description,
            })
        };
        let described = describe(connection, config, &condition).await?;
        let heirs: Vec<_> = described.into_iter().filter_map(heir).collect();
        tables.extend(heirs);
    }
    Ok(())
}

fn condition(config: &Config, selection: &Selection) -> String {
    let pair = |rule: &Rule| {
        let names = [&rule.schema, &rule.table].map(|name| escape_literal(name));
        format!("({})", names.join(", "))
    };
    if !selection.rules.is_empty() {
        let pairs: Vec<_> = selection.rules.iter().map(pair).collect();
        return format!("(n.nspname, c.relname) IN (VALUES {})", pairs.join(", "));
    }
    let whole = "(NOT c.relispartition OR p.oid IS NOT NULL)";
    let schemas = config.schemas.iter().map(|name| escape_literal(name));
    match schemas.collect::<Vec<_>>().join(", ") {
        list if list.is_empty() => whole.to_owned(),
        list => format!("{whole} AND n.nspname IN ({list})"),
    }
}

/// The selected tables. It changes nothing in the database.
pub(crate) async fn captured(
    connection: &mut Connection,
    config: &Config,
    selection: &Selection,
) -> Result<Vec<Captured>> {
    let survey = take_patiently(connection, config, selection, &Known::new()).await?;
    survey.require_tables()?;
    Ok(survey.tables)
}

/// Like [`captured`], but fails if a table stays locked. Newer servers lock all tables of a publication
/// to list them.
pub(crate) async fn captured_unless_locked(
    connection: &mut Connection,
    config: &Config,
    selection: &Selection,
) -> Result<Vec<Captured>> {
    for _ in 0..10 {
        match Survey::take(connection, config, selection, &Known::new()).await {
            Err(error) if code(&error) == LOCKED => {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            result => {
                let survey = result?;
                survey.require_tables()?;
                return Ok(survey.tables);
            }
        }
    }
    bail!("another session has locked a published table: try again after the migration")
}

/// Checks the selection against the database, and adds the tables that are required at startup to the
/// publication. Also returns their OIDs.
pub(crate) async fn prepare(
    connection: &mut Connection,
    config: &Config,
    selection: &Selection,
    known: &Known,
) -> Result<(Survey, Vec<u32>)> {
    let survey = take_patiently(connection, config, selection, known).await?;
    survey.require_tables()?;
    // A newly created table must not stop the others. It is added to the publication shortly after.
    let is_required = !selection.rules.is_empty() || survey.publication.is_none();
    let (mut missing, mut heirs) = (Vec::new(), Vec::new());
    for table in survey.unpublished().filter(|_| is_required) {
        let checked = survey.check(table, config);
        if table.rule.ancestor.is_none() {
            checked?;
            missing.push(&table.description);
        } else if checked.is_ok() {
            heirs.push(&table.description);
        }
    }
    if !missing.is_empty() {
        let is_whole_schemas =
            selection.rules.is_empty() && !config.schemas.is_empty() && known.is_empty();
        publication::add(connection, config, &missing, is_whole_schemas).await?;
    }
    // Nor must an inheriting table. The running source tries again, and reports the error.
    if !heirs.is_empty()
        && publication::add(connection, config, &heirs, false)
            .await
            .is_ok()
    {
        missing.extend(heirs);
    }
    if missing.is_empty() {
        return Ok((survey, Vec::new()));
    }
    let added = missing.iter().map(|table| table.oid).collect();
    let survey = take_patiently(connection, config, selection, known).await?;
    Ok((survey, added))
}

async fn take_patiently(
    connection: &mut Connection,
    config: &Config,
    selection: &Selection,
    known: &Known,
) -> Result<Survey> {
    loop {
        match Survey::take(connection, config, selection, known).await {
            Err(error) if code(&error) == LOCKED => {
                tracing::warn!("waiting for another session to unlock a published table");
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            result => return result,
        }
    }
}
