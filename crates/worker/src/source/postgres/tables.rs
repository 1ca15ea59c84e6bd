//! The captured tables, and which of them need a copy.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};

use super::baseline::Baseline;
use super::catalog::{CapturedTable, CatalogSnapshot, KnownOids};
use super::config::Config;
use super::description::TableRef;
use super::exclusions::LinkKind;
use super::hidden_key;
use super::pgoutput::Lsn;
use super::progress::{Progress, State};
use crate::context::Context;
use crate::source::publisher::Publisher;
use crate::source::registry::TableRegistry;
use crate::source::rule::Rule;
use crate::source::schema_history::SchemaHistory;
use crate::source::selection::SnapshotMode;
use crate::source::table_state::{Event, TableState};

pub(crate) type Baselines = BTreeMap<String, Baseline>;

/// A table whose rows readers must remove, because it no longer inherits from a captured table, or has become
/// the partition of one.
pub(crate) struct DepartedTable {
    pub(crate) name: String,
    pub(crate) topic: String,
}

/// The state that the stream and the copier share.
pub(crate) struct Tables<'a> {
    pub(crate) context: &'a Context,
    pub(crate) config: &'a Config,
    pub(crate) progress: Progress<'a>,
    pub(crate) registry: TableRegistry<'a>,
    /// The captured tables by `stream` name, as of the last snapshot of the catalog.
    pub(crate) captured: BTreeMap<String, CapturedTable>,
    pub(crate) baselines: Baselines,
    /// The copier publishes a `truncate` for each of these, and clears the list.
    pub(crate) departed: Vec<DepartedTable>,
    /// The tables that have become partitions of a captured one, with its name. Readers keep their rows until
    /// they have them from the parent. Meanwhile the baselines stay, so a restarted source finds them again.
    attached: BTreeMap<String, String>,
    /// The tables that had records after the checkpoint, whose changes this run therefore repeats. The stream
    /// clears this set when it has caught up.
    pub(crate) repeated: BTreeSet<String>,
    /// Where the stream has last shown the columns of each table, since the last catalog snapshot began.
    pub(crate) columns_seen_at: BTreeMap<String, Lsn>,
    /// The warnings that were logged, so that each is logged once.
    warnings: BTreeSet<String>,
}

pub(crate) fn known(baselines: &Baselines) -> KnownOids {
    let entry = |(name, baseline): (&String, &Baseline)| (name.clone(), baseline.oid);
    baselines.iter().map(entry).collect()
}

/// Adds the columns that a checkpoint without a schema history has only in its baselines.
pub(crate) fn add_legacy_columns(schema_history: &mut SchemaHistory, baselines: &Baselines) {
    for (name, baseline) in baselines {
        schema_history.add_legacy_columns(name, &baseline.published());
    }
}

impl<'a> Tables<'a> {
    pub(crate) fn new(
        context: &'a Context,
        config: &'a Config,
        progress: Progress<'a>,
        registry: TableRegistry<'a>,
        baselines: Baselines,
    ) -> Self {
        Self {
            context,
            config,
            repeated: progress
                .checkpoints
                .after_checkpoint()
                .positions
                .keys()
                .cloned()
                .collect(),
            progress,
            registry,
            captured: BTreeMap::new(),
            baselines,
            departed: Vec::new(),
            attached: BTreeMap::new(),
            columns_seen_at: BTreeMap::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Loads the tables at startup. Baselines are compared only when the stream has caught up. `known` has the
    /// tables of the newest checkpoint, even if the source starts over.
    pub(crate) fn begin(&mut self, mut catalog: CatalogSnapshot, known: &KnownOids) -> Result<()> {
        let state = &mut self.progress.current.state;
        load(&mut self.registry, state, &self.baselines, &catalog);
        add_legacy_columns(&mut self.registry.schema_history, &self.baselines);
        // This cannot wait for the next catalog snapshot, because the stream passes over their changes from
        // now on.
        let names = catalog.names();
        self.registry
            .deselect(&self.config.selection, |name, rule| {
                let is_selected = |it: &Rule| self.config.rule(&it.schema, &it.table).is_some();
                names.contains(name) || rule.is_none_or(is_selected)
            });
        self.registry.start(std::mem::take(&mut catalog.unfit))?;
        self.note_exclusions(&catalog, known);
        catalog.tables.retain(|it| it.description.is_published);
        let is_new = std::mem::take(&mut self.progress.current.is_new);
        for table in &catalog.tables {
            if !is_new {
                self.warn_of_inheritance(table);
            }
            self.capture(table, &catalog);
            self.registry.plan(&table.rule.name(), is_new);
        }
        let tables = catalog.tables.into_iter();
        self.captured = tables.map(|table| (table.rule.name(), table)).collect();
        for name in std::mem::take(&mut self.progress.current.state.misnamed) {
            self.invalidate_misnamed(&name);
        }
        let is_captured = |name: &str| self.baselines.contains_key(name);
        self.progress
            .checkpoints
            .plan_repairs(&mut self.registry, is_captured);
        Ok(())
    }

    /// Remembers the excluded and the removed tables by OID, because one that is renamed to `…_backup` must
    /// stay out. `known` has the tables that the source has captured before.
    fn note_exclusions(&mut self, catalog: &CatalogSnapshot, known: &KnownOids) {
        let state = &mut self.progress.current.state;
        state.removed.clone_from(&catalog.removed);
        // The poller keeps the other new parents out of the publication.
        let is_new_parent = |oid| {
            let is_published =
                |it: &CapturedTable| it.description.oid == oid && it.description.is_published;
            !known.values().any(|it| *it == oid) && catalog.tables.iter().any(is_published)
        };
        state.exclusions.note(&catalog.excluded, is_new_parent);
    }

    /// Whether the table has the rows of an excluded one, and the user has not listed it.
    pub(crate) fn is_excluded(&self, oid: u32, rule: &Rule) -> bool {
        !rule.is_listed() && self.progress.current.state.exclusions.contains(oid)
    }

    /// Hides a table that has the rows of an excluded one.
    pub(crate) fn hide_if_excluded(&mut self, oid: u32, rule: &Rule) {
        let name = rule.name();
        if self.is_excluded(oid, rule) {
            self.registry.apply(&name, Event::RenamedFromExcluded);
        } else {
            self.registry.unhide(&name);
        }
    }

    /// Reports where an inheriting table's rows are, because a reader of the parent's stream misses them.
    fn warn_of_inheritance(&mut self, table: &CapturedTable) {
        let Some(ancestor) = &table.rule.ancestor else {
            return;
        };
        let name = table.rule.name();
        let warning = format!(
            "some rows of {} are in the stream {name}, because that table inherits from it: read both streams of topic {}",
            ancestor.name, table.topic
        );
        if self.warnings.insert(warning.clone()) {
            tracing::warn!("{warning}");
        }
        // Without a copy, the rows of a new inheriting table are missing in the topic.
        if self.config.snapshot.mode == SnapshotMode::Never && !self.baselines.contains_key(&name) {
            self.registry.invalidate(
                &name,
                &format!("it has begun to inherit from {}", ancestor.name),
            );
        }
    }

    /// The rules of the inheriting tables, which change with the catalog.
    pub(crate) fn inherited_rules(&self) -> Vec<Rule> {
        let rules = self.captured.values().map(|table| &table.rule);
        rules
            .filter(|rule| rule.ancestor.is_some())
            .cloned()
            .collect()
    }

    fn capture(&mut self, table: &CapturedTable, catalog: &CatalogSnapshot) {
        let name = table.rule.name();
        self.hide_if_excluded(table.description.oid, &table.rule);
        let baseline = self.baselines.entry(name.clone());
        baseline.or_insert_with(|| Baseline::new(table, catalog));
        let description = &table.description;
        let columns = description.columns_with_ids();
        self.registry
            .capture(&table.rule, table.topic.clone(), &columns, &description.key);
        let history = &mut self.registry.schema_history;
        let is_generated = |column: &str| {
            let column = description.attribute(column);
            column.is_some_and(|it| !it.generated.is_empty())
        };
        history.note_generated(&name, &columns, is_generated);
        history.note_unsent(&name, description.unsent());
        self.registry.apply(&name, Event::Found);
    }

    /// Applies a catalog snapshot. The stream must have passed it, so that it has shown each `TRUNCATE`.
    pub(crate) fn apply(&mut self, mut catalog: CatalogSnapshot) {
        catalog.check_rules(&self.registry.schema_history, |name| {
            !self.baselines.contains_key(name)
        });
        self.note_exclusions(&catalog, &known(&self.baselines));
        // A table that is about to be published keeps its baseline, and so does one with a problem.
        let mut kept = catalog.names();
        self.note_attached(&catalog, &kept);
        kept.extend(self.attached.keys().cloned());
        self.forget_all_but(&kept);
        let tables = std::mem::take(&mut catalog.tables);
        let mut problems = std::mem::take(&mut catalog.left_out);
        problems.append(&mut catalog.problems);
        let usable = tables
            .iter()
            .filter(|it| !problems.contains_key(&it.rule.name()));
        let usable: BTreeSet<_> = usable.map(|it| it.description.oid).collect();
        let tables: Vec<_> = tables
            .into_iter()
            .filter(|table| table.description.is_published)
            .collect();
        for table in &tables {
            let name = table.rule.name();
            let baseline = self.baselines.get_mut(&name);
            if let Some(cause) = baseline.and_then(|it| it.advance(table, &catalog)) {
                self.registry.invalidate(&name, &cause);
            }
            self.warn_of_inheritance(table);
            self.capture(table, &catalog);
            if let Some(capture_gap) = capture_gap(table, &usable, &catalog) {
                problems.entry(name.clone()).or_insert(capture_gap);
            }
            if self
                .baselines
                .get(&name)
                .is_some_and(|it| it.lacks_old_rows)
                && let Some(problem) = hidden_key::problem(&table.rule, &table.description)
            {
                problems.entry(name).or_insert(problem);
            }
        }
        let tables = tables.into_iter();
        self.captured = tables.map(|table| (table.rule.name(), table)).collect();
        self.registry
            .block(&problems, |name| self.captured.contains_key(name));
    }

    /// Notes that no change waits from before the applied catalog snapshot, which began at `catalog_lsn`.
    /// Returns whether the next changes must look for their rules again.
    pub(crate) fn retire_old_rules(&mut self, catalog_lsn: Lsn) -> bool {
        // The stream can be ahead, and have shown a hidden column that the catalog snapshot lacks.
        self.columns_seen_at.retain(|_, at| *at >= catalog_lsn);
        let mut has_changed = self.registry.end_lost_history();
        for (name, table) in &self.captured {
            if !self.columns_seen_at.contains_key(name) {
                has_changed |= self
                    .registry
                    .retire_old_rules(&table.rule, &table.description.columns_with_ids());
            }
        }
        has_changed
    }

    /// Finds the tables that are missing among the `selected` ones because they have become partitions.
    fn note_attached(&mut self, catalog: &CatalogSnapshot, selected: &BTreeSet<String>) {
        self.attached.clear();
        for (name, baseline) in &self.baselines {
            if selected.contains(name) || self.registry.is_hidden(name) {
                continue;
            }
            let mut parents = catalog.tables.iter().filter(|parent| {
                parent.description.is_published
                    && !self.is_excluded(parent.description.oid, &parent.rule)
            });
            if let Some(parent) = parents.find(|it| baseline.is_partition_of(&it.description)) {
                self.attached.insert(name.clone(), parent.rule.name());
            } else if catalog.excluded.is(baseline.oid, LinkKind::Descendant) {
                // The settings exclude its parent, so the end of its capture needs no lasting report.
                tracing::warn!(
                    "{name} is no longer captured, because it is a partition of an excluded table"
                );
                self.registry.apply(name, Event::RenamedFromExcluded);
            }
        }
    }

    /// Ends the capture of each attached table whose parent has published its rows.
    pub(crate) fn end_attached(&mut self) {
        let is_complete = |_: &String, parent: &mut String| {
            let state = self.registry.state(parent);
            state.copy().is_none() && state.staleness().is_none()
        };
        let ended: Vec<_> = self.attached.extract_if(.., is_complete).collect();
        for (name, parent) in ended {
            tracing::info!("{name} is now captured as a partition of {parent}");
            let settings = self.registry.capture_settings.get(&name);
            let topic = settings.map(|it| it.topic.clone());
            self.registry.forget(&name);
            self.baselines.remove(&name);
            self.departed
                .extend(topic.map(|topic| DepartedTable { name, topic }));
        }
    }

    /// Forgets the tables that the catalog no longer has.
    fn forget_all_but(&mut self, kept: &BTreeSet<String>) {
        self.registry.report_dropped(|name| kept.contains(name));
        for (name, baseline) in &self.baselines {
            if let Some(ancestor) = &baseline.ancestor
                && kept.contains(&ancestor.name)
                && !kept.contains(name)
            {
                self.departed.push(DepartedTable {
                    name: name.clone(),
                    topic: ancestor.topic.clone(),
                });
            }
        }
        let mut all = self.registry.names(|_| true);
        all.extend(self.baselines.keys().cloned());
        for name in all.difference(kept) {
            self.registry.forget(name);
            self.baselines.remove(name);
        }
    }

    /// Handles a table whose changes have arrived under a wrong name, which is right from now on.
    pub(crate) fn invalidate_misnamed(&mut self, name: &str) {
        self.registry
            .invalidate(name, "it was written to under another name");
        self.invalidate_repeated();
    }

    /// Notes the tables that are affected while the changes of the table `oid` arrive under `name`.
    pub(crate) fn note_misnamed(&mut self, oid: u32, name: &str) {
        let mut affected = known(&self.baselines);
        affected.retain(|other, known| (*known == oid) != (other == name));
        if !affected.is_empty() {
            let state = &mut self.progress.current.state;
            state.misnamed.extend(affected.into_keys());
            self.invalidate_repeated();
        }
    }

    /// The name of a table decides whether its changes get a `sequence`. If the previous run had another
    /// name, the changes that this run repeats get other numbers, and readers would take them for new ones.
    fn invalidate_repeated(&mut self) {
        for name in std::mem::take(&mut self.repeated) {
            self.registry
                .invalidate(&name, "its changes were repeated while a table was renamed");
        }
    }

    /// Schedules the copies that the user or a comparison has requested, or that are due.
    pub(crate) async fn take_requests(&mut self, publisher: &mut Publisher) -> Result<()> {
        self.registry.check_partitions(publisher).await?;
        self.registry.tick(|name| self.captured.contains_key(name));
        for request in self.progress.checkpoints.take_requests().await? {
            let schema = self.config.schemas.first().map_or("public", String::as_str);
            let names = [request.clone(), format!("{schema}.{request}")];
            let Some(name) = names.iter().find(|it| self.baselines.contains_key(*it)) else {
                self.context.status.error(&anyhow!(
                    "a copy of {request} was requested, but the source does not capture it: name it as schema.table"
                ));
                continue;
            };
            if let Some(table) = self.captured.get(name) {
                let exclusions = &mut self.progress.current.state.exclusions;
                exclusions.admit(table.description.oid);
            }
            self.registry.request(name);
        }
        Ok(())
    }

    /// The tables that need a copy and can be read.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &String> {
        let pending = self.registry.copying().iter();
        pending.filter(|name| self.captured.contains_key(*name))
    }

    pub(crate) async fn save(&mut self, publisher: &mut Publisher) -> Result<()> {
        let checkpoints = &mut self.progress.checkpoints;
        let state = &mut self.progress.current.state;
        let copied = self.registry.names(TableState::is_copied);
        let copied = copied.iter().filter_map(|name| self.baselines.get(name));
        state.copied = copied.map(|baseline| baseline.oid).collect();
        state.copies = self.registry.stored();
        checkpoints.attach(&self.baselines)?;
        checkpoints.attach_registry(&self.registry)?;
        // The stream can be ahead of the catalog, and the topic of a new table must not count as unused.
        let mut streamed = self.columns_seen_at.keys();
        if streamed.all(|name| self.captured.contains_key(name)) {
            let topics = self.captured.values().map(|table| table.topic.clone());
            publisher.set_topics_in_use(&topics.collect());
        }
        self.progress.save(publisher).await
    }
}

/// Reads the states of the tables from a checkpoint in any stored form.
fn load(
    registry: &mut TableRegistry<'_>,
    state: &mut State,
    baselines: &Baselines,
    catalog: &CatalogSnapshot,
) {
    let mut stored = state.copies.clone();
    for (name, copy) in &mut stored.pending {
        copy.is_requested |= state.requested.remove(name);
        // Without an entry in `repairs`, `stale` lists a table until the end of the copy that repairs it.
        if !stored.repairs.contains_key(name) {
            copy.repairs = stored.stale.remove(name).or(copy.repairs.take());
        }
    }
    for (name, _) in baselines.iter().filter(|(_, it)| it.has_problem) {
        stored.block(name, "it is not fully captured");
    }
    // A checkpoint without baselines has only OIDs. A renamed table has been copied only under its old name.
    let mut oids = known(baselines);
    let taken: BTreeSet<_> = oids.values().copied().collect();
    for table in catalog
        .tables
        .iter()
        .filter(|it| !taken.contains(&it.description.oid))
    {
        oids.entry(table.rule.name())
            .or_insert(table.description.oid);
    }
    oids.retain(|_, oid| state.copied.contains(oid));
    registry.load(stored, oids.into_keys().collect());
}

/// Why the stream of a published table lacks rows or changes.
fn capture_gap(
    table: &CapturedTable,
    captured: &BTreeSet<u32>,
    catalog: &CatalogSnapshot,
) -> Option<String> {
    let description = &table.description;
    let omits = &catalog.publication.as_ref()?.omits;
    if !omits.is_empty() {
        return Some(format!(
            "the publication leaves out {omits}: set its parameter publish to the default"
        ));
    }
    if let Some(TableRef { name: child, .. }) = description
        .children
        .iter()
        .find(|it| !captured.contains(&it.oid))
    {
        return Some(format!(
            "{child} inherits from it and has rows of its own: capture that table too"
        ));
    }
    if let Some(leaf) = description.leaves.iter().find(|leaf| !leaf.is_logged) {
        return Some(format!(
            "its partition {} is unlogged or foreign: run SET LOGGED on it, or detach it",
            leaf.name
        ));
    }
    let mut leaves = description.leaves.iter();
    let leaf =
        leaves.find(|leaf| description.key.is_empty() && leaf.has_identity && !leaf.is_full)?;
    Some(format!(
        "it has no key, and {} does not log whole rows: set REPLICA IDENTITY FULL",
        leaf.name
    ))
}
