//! Finds the tables to capture, and the problems that prevent capturing a table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use postgres_protocol::escape::escape_literal;
use tokio::time::sleep;

use super::config::Config;
use super::connection::{Connection, LOCK_NOT_AVAILABLE, sqlstate};
use super::description::{Description, describe, named};
use super::exclusions::{ExcludedTables, Exclusions, LinkKind};
use super::hidden_key;
use super::pgoutput::Lsn;
use super::publication::Run;
use super::publication::{self, Publication};
use super::snapshot::Snapshot;
use crate::source::registry::{self, Problems};
use crate::source::rule::Rule;
use crate::source::schema_history::SchemaHistory;
use crate::source::selection::{SnapshotMode, check_exclusions};
use crate::status::Status;

const WAIT_WITHOUT_LIMIT: u32 = u32::MAX;
const NO_TABLE: &str = "there is no table to capture: check schemas and the publication";

pub(crate) struct CapturedTable {
    pub(crate) rule: Rule,
    pub(crate) topic: String,
    pub(crate) description: Description,
}

/// The OIDs of the tables that the source has captured before, by name.
pub(crate) type KnownOids = BTreeMap<String, u32>;

/// What the source remembers of earlier catalog snapshots.
#[derive(Default)]
pub(crate) struct Known {
    pub(crate) oids: KnownOids,
    /// See [`CatalogSnapshot::removed`].
    pub(crate) removed: BTreeSet<u32>,
    pub(crate) exclusions: Exclusions,
}

/// The result of reading the catalog once.
#[derive(Default)]
pub(crate) struct CatalogSnapshot {
    /// The end of the WAL before the catalog was read. Later changes may be newer than this snapshot.
    pub(crate) lsn_before: Lsn,
    /// The end of the WAL afterwards. A stream that has reached it has passed all DDL in this snapshot.
    pub(crate) lsn_after: Lsn,
    pub(crate) publication: Option<Publication>,
    /// The selected tables, also those that are not published.
    pub(crate) tables: Vec<CapturedTable>,
    /// Why selected tables are not in `tables`, by name.
    pub(crate) problems: Problems,
    /// Those of `problems` whose changes arrive, but do not fit their rule.
    pub(crate) unfit: Problems,
    /// The tables that the settings ask for, but that only the user may add to the publication.
    pub(crate) left_out: Problems,
    /// The OIDs of the tables that somebody has removed from the publication. The source adds such a table
    /// again only if `tables` lists it.
    pub(crate) removed: BTreeSet<u32>,
    pub(crate) excluded: ExcludedTables,
    /// The tables that would be selected without `exclude_tables`.
    excluded_names: Vec<String>,
    /// The server's major version.
    pub(crate) version: u32,
}

impl CatalogSnapshot {
    /// Reads the catalog, and changes nothing in the database. No row of the tables may be read before
    /// [`Self::check_rules`].
    pub(crate) async fn take(
        connection: &mut Connection,
        config: &Config,
        known: &Known,
    ) -> Result<Self> {
        let before = Snapshot::take(connection).await?.flushed;
        let publication = publication::find(connection, config).await?;
        // Whether the source may add every table of its schemas to the publication.
        let takes_all = match &publication {
            Some(it) => it.follows_database || (it.follows_schemas && !config.schemas.is_empty()),
            None => known.oids.is_empty(),
        };
        // Whether the user expects every table of those schemas, so that a missing one is reported.
        let asks_for_all =
            !config.schemas.is_empty() || publication.as_ref().is_some_and(|it| it.follows_schemas);
        let selection = &config.selection;
        let mut catalog = Self {
            publication,
            version: connection.version,
            ..Self::default()
        };
        // Each listed table counts as missing until it is found below.
        for rule in &selection.rules {
            let name = rule.name();
            let problem = format!(
                "the table {name} does not exist, or is a view or an unlogged or foreign table, whose changes are not in the WAL: create it, or correct tables"
            );
            catalog.problems.insert(name, problem);
        }
        let described = describe(connection, config, &condition(config)).await?;
        let excluded = known
            .exclusions
            .look_up(connection, &selection.excluded, None);
        catalog.excluded = excluded.await?;
        let captured: BTreeSet<_> = known.oids.values().copied().collect();
        let published = described.iter().filter(|it| it.is_published);
        let published: BTreeSet<_> = published.map(|it| it.oid).collect();
        catalog.removed = &known.removed - &published;
        for description in described {
            let Some(rule) = selection.rule(&description.schema, &description.name) else {
                let name = format!("{}.{}", description.schema, description.name);
                catalog.excluded_names.push(name);
                continue;
            };
            let name = rule.name();
            let is_recreated = known
                .oids
                .get(&name)
                .is_some_and(|oid| *oid != description.oid || catalog.publication.is_none());
            let is_listed = catalog.problems.remove(&name).is_some();
            let is_missing = !is_listed && !description.is_published;
            let was_published = captured.contains(&description.oid);
            if !is_listed && catalog.is_ignored(&description, was_published) {
                continue;
            }
            if is_missing && catalog.publication.is_some() && was_published {
                catalog.removed.insert(description.oid);
            }
            let is_removed = catalog.removed.contains(&description.oid);
            let has_excluded_rows = known.exclusions.is_relative(description.oid)
                || (!was_published && catalog.excluded.is(description.oid, LinkKind::Parent));
            if is_missing && (is_removed || has_excluded_rows || !(is_recreated || takes_all)) {
                // The user may publish the partitions of a table under their own names.
                if asks_for_all
                    && !description
                        .leaves
                        .iter()
                        .any(|it| published.contains(&it.oid))
                {
                    let problem = match catalog.check(&description, config) {
                        _ if is_removed => publication::removed(config),
                        _ if has_excluded_rows => publication::has_excluded_rows(config),
                        Ok(()) => publication::left_out(config),
                        Err(error) => error.to_string(),
                    };
                    catalog.left_out.insert(name, problem);
                }
                continue;
            }
            catalog.tables.push(CapturedTable {
                topic: selection.topic(&config.database, &rule),
                rule,
                description,
            });
        }
        if !selection.rules.is_empty() {
            add_inheriting_tables(connection, config, &mut catalog).await?;
        }
        for table in &mut catalog.tables {
            let children = &mut table.description.children;
            children.retain(|child| !catalog.excluded.covers(child.oid));
        }
        catalog.lsn_before = before;
        catalog.lsn_after = Snapshot::take(connection).await?.flushed;
        Ok(catalog)
    }

    /// Whether a table that the settings do not list is neither captured nor reported, because no user would
    /// expect its rows.
    fn is_ignored(&self, table: &Description, was_published: bool) -> bool {
        let is_chosen = was_published || (table.is_published && table.is_named_by_publication());
        // A child whose capture ends is reported, because it remains a table of its own for its readers.
        let belongs_to_excluded = self.excluded.is(table.oid, LinkKind::Descendant)
            && (table.is_partition || !was_published);
        belongs_to_excluded || (table.is_of_extension && !is_chosen)
    }

    /// Turns the tables whose rules do not fit into problems, and leaves out those that inherit such a rule.
    /// Also makes the rules exclude the columns that are computed from hidden ones.
    ///
    /// A table that `is_new` to the stream is also refused if readers could not apply its updates and deletes.
    pub(crate) fn check_rules(
        &mut self,
        schema_history: &SchemaHistory,
        is_new: impl Fn(&str) -> bool,
    ) {
        let mut refused = BTreeSet::new();
        self.tables.retain_mut(
            |CapturedTable {
                 rule, description, ..
             }| {
                if rule
                    .ancestor
                    .as_ref()
                    .is_some_and(|it| refused.contains(&it.name))
                {
                    return false;
                }
                let columns = description.columns_with_ids();
                schema_history.exclude_computed(rule, &columns, &description.inputs());
                let Err(error) = schema_history.check(rule, &columns) else {
                    let problem = hidden_key::problem(rule, description);
                    let Some(problem) = problem.filter(|_| is_new(&rule.name())) else {
                        return true;
                    };
                    self.problems.insert(rule.name(), problem);
                    refused.insert(rule.name());
                    return false;
                };
                let problem = match publication::unsent_generated(rule, description) {
                    Some(limit) => format!("{error}; {limit}"),
                    None => error.to_string(),
                };
                if description.is_published {
                    self.unfit.insert(rule.name(), problem.clone());
                }
                self.problems.insert(rule.name(), problem);
                refused.insert(rule.name());
                false
            },
        );
    }

    /// Adds a problem for each known table that has left the publication by becoming unlogged.
    pub(crate) async fn add_unlogged(
        &mut self,
        connection: &mut Connection,
        known: &KnownOids,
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

    /// For a source without checkpoints, which cannot tell a new table from one that somebody has removed from
    /// a publication of the whole database. Counts each table as removed that an earlier source would have added.
    pub(crate) fn count_missing_as_removed(&mut self, config: &Config) {
        let publication = self.publication.as_ref();
        if config.selection.rules.is_empty() && publication.is_some_and(|it| it.follows_database) {
            let missing = self.unpublished().map(|it| &it.description);
            let missing = missing.filter(|it| self.check(it, config).is_ok());
            self.removed = missing.map(|it| it.oid).collect();
        }
    }

    pub(crate) fn unpublished(&self) -> impl Iterator<Item = &CapturedTable> {
        let tables = self.tables.iter();
        tables.filter(|table| !table.description.is_published)
    }

    /// Fails if the table must not be added to the publication.
    pub(crate) fn check(&self, table: &Description, config: &Config) -> Result<()> {
        let publication = self.publication.as_ref();
        publication::check(table, publication, config, self.version)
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
        let refusal = |table: &CapturedTable| {
            Some((
                table.rule.name(),
                self.check(&table.description, config).err()?.to_string(),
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
async fn add_inheriting_tables(
    connection: &mut Connection,
    config: &Config,
    catalog: &mut CatalogSnapshot,
) -> Result<()> {
    let tables = &mut catalog.tables;
    let mut next = 0;
    while let Some(parent) = tables.get(next) {
        next += 1;
        if parent.description.children.is_empty() {
            continue;
        }
        // The rules of two parents could contradict each other.
        let condition = format!(
            "c.oid IN (SELECT inhrelid FROM pg_inherits GROUP BY 1 HAVING bool_and(inhparent = {}))
                AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')",
            parent.description.oid
        );
        let child = |description: Description| {
            let Description { schema, name, .. } = &description;
            let rule =
                parent
                    .rule
                    .for_child(schema, name, &parent.topic, &parent.description.columns);
            if config.selection.excludes(schema, name) {
                return None;
            }
            let is_listed = catalog.problems.contains_key(&rule.name())
                || tables
                    .iter()
                    .any(|it| it.description.oid == description.oid);
            let fits = description.row_filter == parent.description.row_filter
                && !description.key.iter().any(|it| rule.is_added_by_child(it));
            (fits && !is_listed).then(|| CapturedTable {
                rule,
                topic: parent.topic.clone(),
                description,
            })
        };
        let described = describe(connection, config, &condition).await?;
        let children: Vec<_> = described.into_iter().filter_map(child).collect();
        tables.extend(children);
    }
    Ok(())
}

/// The SQL condition for [`describe`] that selects the configured tables.
fn condition(config: &Config) -> String {
    if !config.selection.rules.is_empty() {
        return named(&config.selection.rules);
    }
    let whole = "(NOT c.relispartition OR p.oid IS NOT NULL)";
    let schemas = config.schemas.iter().map(|name| escape_literal(name));
    match schemas.collect::<Vec<_>>().join(", ") {
        list if list.is_empty() => whole.to_owned(),
        list => format!("{whole} AND n.nspname IN ({list})"),
    }
}

/// The selected tables for `initial_only`. It fails at any problem, because such a source ends, and could not
/// keep reporting it.
pub(crate) async fn captured(
    connection: &mut Connection,
    status: &Status,
    config: &Config,
) -> Result<Vec<CapturedTable>> {
    let catalog = read_at_startup(
        connection,
        status,
        config,
        &Known::default(),
        &SchemaHistory::default(),
    )
    .await?;
    ensure!(
        catalog.problems.is_empty(),
        registry::describe(&catalog.problems)
    );
    ensure!(!catalog.tables.is_empty(), NO_TABLE);
    if !catalog.left_out.is_empty() {
        status.warn(&registry::describe(&catalog.left_out));
    }
    Ok(catalog.tables)
}

/// Reads the catalog, and retries for up to `seconds` while a table is locked. Newer servers lock all tables
/// of a publication to list them.
pub(crate) async fn read_when_unlocked(
    connection: &mut Connection,
    config: &Config,
    known: &Known,
    seconds: u32,
) -> Result<CatalogSnapshot> {
    for second in 0..seconds {
        match CatalogSnapshot::take(connection, config, known).await {
            Err(error) if sqlstate(&error) == LOCK_NOT_AVAILABLE => {
                sleep(Duration::from_secs(1)).await;
            }
            result => return result,
        }
        if second % 10 == 0 {
            tracing::warn!("waiting for another session to unlock a published table");
        }
    }
    bail!("another session has locked a published table: try again after the migration")
}

/// Reads the catalog, and checks the column rules and `exclude_tables` against it. A partition cannot be
/// excluded without its parent.
async fn read_at_startup(
    connection: &mut Connection,
    status: &Status,
    config: &Config,
    known: &Known,
    schema_history: &SchemaHistory,
) -> Result<CatalogSnapshot> {
    let mut catalog = read_when_unlocked(connection, config, known, WAIT_WITHOUT_LIMIT).await?;
    let exists = |name: &String| {
        catalog
            .tables
            .iter()
            .any(|it| it.description.columns.contains(name))
    };
    schema_history.check_wildcard(&config.selection.wildcard, exists)?;
    // The mode `initial_only` publishes no updates and deletes.
    let streams = config.snapshot.mode != SnapshotMode::InitialOnly;
    catalog.check_rules(schema_history, |it| streams && !known.oids.contains_key(it));
    let selection = &config.selection;
    if selection.excluded.is_empty() || !selection.rules.is_empty() {
        return Ok(catalog);
    }
    let sql = format!(
        "SELECT nspname || '.' || relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE NOT relispartition AND {}",
        named(&selection.excluded)
    );
    let mut existing = connection.execute(&sql).await?;
    existing.extend(catalog.excluded_names.iter().cloned());
    // A table that was attached after its exclusion still keeps its new parent out.
    existing.extend(known.exclusions.names_among(&catalog.excluded));
    let names = selection.excluded.iter().map(Rule::name);
    let misspelled: Vec<_> = names.filter(|name| !existing.contains(name)).collect();
    check_exclusions(status, &misspelled, !known.oids.is_empty()).map(|()| catalog)
}

/// Adds the tables that are required at startup to the publication, and also returns their OIDs. It fails
/// only if the source has no table to go on with. The running source reports the others, and tries again.
pub(crate) async fn prepare(
    connection: &mut Connection,
    status: &Status,
    config: &Config,
    known: &Known,
    schema_history: &SchemaHistory,
) -> Result<(CatalogSnapshot, Vec<u32>)> {
    let catalog = read_at_startup(connection, status, config, known, schema_history).await?;
    let run = if known.oids.is_empty() {
        Run::First
    } else {
        Run::Later
    };
    // Without `tables`, a new table is added to the publication shortly after.
    let is_required = !config.selection.rules.is_empty() || catalog.publication.is_none();
    let missing = catalog
        .unpublished()
        .filter(|it| is_required && catalog.check(&it.description, config).is_ok());
    let mut missing: Vec<_> = missing.map(|table| &table.description).collect();
    let mut errors = Vec::new();
    if !missing.is_empty()
        && let Err(error) = publication::add(connection, config, &missing, run).await
    {
        errors.push(format!("{error:#}"));
        for table in std::mem::take(&mut missing) {
            let added = publication::add(connection, config, &[table], run).await;
            missing.extend(added.is_ok().then_some(table));
        }
    }
    if !missing.is_empty() {
        let added = missing.iter().map(|table| table.oid).collect();
        let mut catalog = read_when_unlocked(connection, config, known, WAIT_WITHOUT_LIMIT).await?;
        catalog.check_rules(schema_history, |it| !known.oids.contains_key(it));
        return Ok((catalog, added));
    }
    // A source that has run must go on even without a table, or its slot would fill the disk.
    let has_work = catalog
        .tables
        .iter()
        .any(|it| it.description.is_published || !is_required)
        || (run == Run::Later && catalog.publication.is_some() && !catalog.names().is_empty());
    let problems = catalog.all_problems(config);
    errors.extend((!problems.is_empty()).then(|| registry::describe(&problems)));
    errors.reverse();
    ensure!(has_work || errors.is_empty(), errors.join("; and "));
    ensure!(has_work, NO_TABLE);
    Ok((catalog, Vec::new()))
}
