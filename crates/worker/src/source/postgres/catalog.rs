//! Finds the tables to capture, and the problems that prevent capturing a table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use postgres_protocol::escape::escape_literal;

use super::config::Config;
use super::connection::{Connection, LOCKED, code};
use super::description::{Description, describe};
use super::pgoutput::Lsn;
use super::publication::{self, Publication};
use super::snapshot::Snapshot;
use crate::source::roster::{self, Problems};
use crate::source::selection::{Rule, Selection, Visibility, check_exclusions};
use crate::status::Status;

const NO_TABLE: &str = "there is no table to capture: check schemas and the publication";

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
    pub(crate) problems: Problems,
    /// Those of `problems` whose changes arrive, but do not fit their rule.
    pub(crate) unfit: Problems,
    /// The tables that the settings ask for, but that only the user may add to the publication.
    pub(crate) left_out: Problems,
    /// The OIDs and names of the tables of `exclude_tables`.
    pub(crate) excluded: BTreeSet<(u32, String)>,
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
        let asks_for_all =
            !config.schemas.is_empty() || publication.as_ref().is_some_and(|it| it.follows_schemas);
        let (mut unfit, mut left_out, mut excluded) =
            (Problems::new(), Problems::new(), BTreeSet::new());
        let described = describe(connection, config, &condition(config, selection)).await?;
        let published = described.iter().filter(|it| it.is_published);
        let published: BTreeSet<_> = published.map(|it| it.oid).collect();
        for description in described {
            let Some(rule) = selection.rule(&description.schema, &description.name) else {
                let name = format!("{}.{}", description.schema, description.name);
                excluded.insert((description.oid, name));
                continue;
            };
            let name = rule.name();
            // A table that the user has removed from the publication is not added again.
            let is_successor = known
                .get(&name)
                .is_some_and(|oid| *oid != description.oid || publication.is_none());
            let is_listed = problems.remove(&name).is_some();
            if !(is_listed || description.is_published || is_successor || takes_all) {
                // The user may publish the partitions of a table under their own names.
                if asks_for_all
                    && !description
                        .parts
                        .iter()
                        .any(|it| published.contains(&it.oid))
                {
                    let harm = publication::check(
                        &description,
                        publication.as_ref(),
                        config,
                        connection.version,
                    );
                    let problem =
                        harm.map_or_else(|it| it.to_string(), |()| publication::left_out(config));
                    left_out.insert(name, problem);
                }
                continue;
            }
            match rule.check_columns(&description.columns) {
                Ok(()) => tables.push(Captured {
                    topic: selection.topic(&config.database, &rule),
                    rule,
                    description,
                }),
                Err(error) => {
                    unfit.extend(
                        description
                            .is_published
                            .then(|| (name.clone(), error.to_string())),
                    );
                    problems.insert(name, error.to_string());
                }
            }
        }
        if !selection.rules.is_empty() {
            add_heirs(
                connection,
                (config, selection),
                &mut tables,
                &problems,
                &mut excluded,
            )
            .await?;
        }
        for table in &mut tables {
            let heirs = &mut table.description.heirs;
            heirs.retain(|(heir, _)| !excluded.iter().any(|(oid, _)| oid == heir));
        }
        Ok(Self {
            between: (before, Snapshot::take(connection).await?.flushed),
            publication,
            tables,
            problems,
            unfit,
            left_out,
            excluded,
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

    /// The tables that the settings ask for, whatever their problems are.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let others = self.problems.keys().chain(self.left_out.keys()).cloned();
        self.tables
            .iter()
            .map(|it| it.rule.name())
            .chain(others)
            .collect()
    }

    /// All problems, also those of the tables that cannot be added to the publication.
    pub(crate) fn all_problems(&self, config: &Config) -> Problems {
        let refusal = |table: &Captured| {
            Some((
                table.rule.name(),
                self.check(table, config).err()?.to_string(),
            ))
        };
        let known = self
            .problems
            .clone()
            .into_iter()
            .chain(self.left_out.clone());
        known
            .chain(self.unpublished().filter_map(refusal))
            .collect()
    }
}

/// Adds the tables that inherit from the listed ones, whose queries return their rows too. Each has
/// its own stream, because a key is not unique across them.
async fn add_heirs(
    connection: &mut Connection,
    (config, selection): (&Config, &Selection),
    tables: &mut Vec<Captured>,
    problems: &Problems,
    excluded: &mut BTreeSet<(u32, String)>,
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
            if selection.excludes(name.0, name.1) {
                excluded.insert((description.oid, rule.name()));
                return None;
            }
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

/// The condition for the tables that the rules name.
fn named(rules: &[Rule]) -> String {
    let pair = |rule: &Rule| {
        let names = [&rule.schema, &rule.table].map(|name| escape_literal(name));
        format!("({})", names.join(", "))
    };
    let pairs: Vec<_> = rules.iter().map(pair).collect();
    format!("(n.nspname, c.relname) IN (VALUES {})", pairs.join(", "))
}

fn condition(config: &Config, selection: &Selection) -> String {
    if !selection.rules.is_empty() {
        return named(&selection.rules);
    }
    let whole = "(NOT c.relispartition OR p.oid IS NOT NULL)";
    let schemas = config.schemas.iter().map(|name| escape_literal(name));
    match schemas.collect::<Vec<_>>().join(", ") {
        list if list.is_empty() => whole.to_owned(),
        list => format!("{whole} AND n.nspname IN ({list})"),
    }
}

/// The selected tables, for a source that cannot report problems later. It changes nothing in the database.
pub(crate) async fn captured(
    connection: &mut Connection,
    (status, config): (&Status, &Config),
    selection: &Selection,
) -> Result<Vec<Captured>> {
    let survey = take_patiently(connection, config, selection, &Known::new()).await?;
    check_exclusions(
        status,
        &misspelled(connection, selection, &survey).await?,
        false,
    )?;
    ensure!(
        survey.problems.is_empty(),
        roster::describe(&survey.problems)
    );
    ensure!(!survey.tables.is_empty(), NO_TABLE);
    if !survey.left_out.is_empty() {
        status.warn(&roster::describe(&survey.left_out));
    }
    Ok(survey.tables)
}

/// Fails if a table stays locked. Newer servers lock all tables of a publication to list them.
pub(crate) async fn survey_unless_locked(
    connection: &mut Connection,
    config: &Config,
    selection: &Selection,
) -> Result<Survey> {
    for _ in 0..10 {
        match Survey::take(connection, config, selection, &Known::new()).await {
            Err(error) if code(&error) == LOCKED => {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            result => return result,
        }
    }
    bail!("another session has locked a published table: try again after the migration")
}

/// The entries of `exclude_tables` that exclude nothing. A partition goes with its parent.
async fn misspelled(
    connection: &mut Connection,
    selection: &Selection,
    survey: &Survey,
) -> Result<Vec<String>> {
    if selection.excluded.is_empty() || !selection.rules.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "SELECT nspname || '.' || relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE NOT relispartition AND {}",
        named(&selection.excluded)
    );
    let mut existing = connection.execute(&sql).await?;
    existing.extend(survey.excluded.iter().map(|(_, name)| name.clone()));
    let names = selection.excluded.iter().map(Rule::name);
    Ok(names.filter(|name| !existing.contains(name)).collect())
}

/// Adds the tables that are required at startup to the publication, and also returns their OIDs. It fails
/// only if the source has no table to go on with. The running source reports the others, and tries again.
pub(crate) async fn prepare(
    connection: &mut Connection,
    (status, config): (&Status, &Config),
    selection: &Selection,
    known: &Known,
) -> Result<(Survey, Vec<u32>)> {
    let survey = take_patiently(connection, config, selection, known).await?;
    let is_first = known.is_empty();
    check_exclusions(
        status,
        &misspelled(connection, selection, &survey).await?,
        !is_first,
    )?;
    // A new table of `schemas` is added to the publication shortly after.
    let is_required = !selection.rules.is_empty() || survey.publication.is_none();
    let missing = survey
        .unpublished()
        .filter(|it| is_required && survey.check(it, config).is_ok());
    let mut missing: Vec<_> = missing.map(|table| &table.description).collect();
    let mut errors = Vec::new();
    if !missing.is_empty()
        && let Err(error) = publication::add(connection, config, &missing, is_first).await
    {
        errors.push(format!("{error:#}"));
        for table in std::mem::take(&mut missing) {
            let added = publication::add(connection, config, &[table], is_first).await;
            missing.extend(added.is_ok().then_some(table));
        }
    }
    if !missing.is_empty() {
        let added = missing.iter().map(|table| table.oid).collect();
        let survey = take_patiently(connection, config, selection, known).await?;
        return Ok((survey, added));
    }
    // A source that has run must go on even without a table, or its slot would fill the disk.
    let has_work = survey
        .tables
        .iter()
        .any(|it| it.description.is_published || !is_required)
        || (!is_first && survey.publication.is_some() && !survey.names().is_empty());
    let problems = survey.all_problems(config);
    errors.extend((!problems.is_empty()).then(|| roster::describe(&problems)));
    errors.reverse();
    ensure!(has_work || errors.is_empty(), errors.join("; and "));
    ensure!(has_work, NO_TABLE);
    Ok((survey, Vec::new()))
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
