//! The captured tables, and which of them need a copy.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};

use super::baseline::Baseline;
use super::catalog::{Captured, Known, Survey};
use super::config::Config;
use super::progress::Progress;
use super::publication;
use crate::connector::Context;
use crate::source::copy::Copies;
use crate::source::publisher::Publisher;
use crate::source::selection::{Rule, SnapshotMode};
use crate::source::verdicts;
use crate::status::StaleTable;

pub(crate) type Baselines = BTreeMap<String, Baseline>;

pub(crate) struct Tables<'a> {
    pub(crate) context: &'a Context,
    pub(crate) config: &'a Config,
    pub(crate) progress: Progress<'a>,
    /// The captured tables by `stream` name, as of the last survey of the catalog.
    pub(crate) captured: BTreeMap<String, Captured>,
    pub(crate) baselines: Baselines,
    /// Tables with no published rows yet, whose copy therefore needs no `truncate`.
    pub(crate) untouched: BTreeSet<String>,
    /// Tables whose running copy must be discarded. The copier clears this set.
    pub(crate) restarted: BTreeSet<String>,
    /// Names and topics of the tables whose rows have left a captured parent. The copier clears this list.
    pub(crate) former_heirs: Vec<(String, String)>,
    /// Tables with records after the checkpoint at the start. The stream clears this set when it has caught up.
    pub(crate) repeated: BTreeSet<String>,
    /// Problems that a copy would not repair and that the user must fix, by table.
    problems: BTreeMap<String, String>,
    warnings: BTreeSet<String>,
}

pub(crate) fn known(baselines: &Baselines) -> Known {
    let entry = |(name, baseline): (&String, &Baseline)| (name.clone(), baseline.oid);
    baselines.iter().map(entry).collect()
}

impl<'a> Tables<'a> {
    pub(crate) fn new(
        context: &'a Context,
        config: &'a Config,
        progress: Progress<'a>,
        baselines: Baselines,
    ) -> Self {
        Self {
            context,
            config,
            repeated: progress.store.tail.positions.keys().cloned().collect(),
            progress,
            captured: BTreeMap::new(),
            baselines,
            untouched: BTreeSet::new(),
            restarted: BTreeSet::new(),
            former_heirs: Vec::new(),
            problems: BTreeMap::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Loads the tables at startup. Baselines are compared only when the stream has caught up.
    pub(crate) fn begin(&mut self, mut survey: Survey, copy_all: bool) {
        survey.tables.retain(|it| it.description.is_published);
        let is_new = std::mem::take(&mut self.progress.current.is_new);
        for table in &survey.tables {
            let name = table.rule.name();
            if !is_new {
                self.notice_heir(table);
            }
            self.adopt(table, &survey);
            let state = &mut self.progress.current.state;
            if self.config.snapshot.mode == SnapshotMode::Never {
                if !state.requested.contains(&name) && state.copies.pending.remove(&name).is_some()
                {
                    self.invalidate(&name, "its copy was not finished");
                }
            } else if copy_all || state.copies.stale.remove(&name).is_some() {
                state.copies.request(&name);
            }
            if is_new {
                self.untouched.insert(name);
            }
        }
        let tables = survey.tables.into_iter();
        self.captured = tables.map(|table| (table.rule.name(), table)).collect();
        for name in std::mem::take(&mut self.progress.current.state.misnamed) {
            self.invalidate_misnamed(&name);
        }
    }

    /// Reports where an inheriting table's rows are, because a reader of the parent's stream misses them.
    fn notice_heir(&mut self, table: &Captured) {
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
            self.invalidate(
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

    /// Upgrades a checkpoint of an older worker version, which has only the OIDs of the copied tables.
    fn adopt(&mut self, table: &Captured, survey: &Survey) {
        let (name, state) = (table.rule.name(), &mut self.progress.current.state);
        // A table that was renamed while the source was stopped has been copied only under its old name.
        let is_same = |baseline: &Baseline| baseline.oid == table.description.oid;
        if !self.baselines.contains_key(&name) && self.baselines.values().any(is_same) {
            state.copied.remove(&table.description.oid);
        }
        let baseline = self.baselines.entry(name.clone());
        let oid = baseline.or_insert_with(|| Baseline::of(table, survey)).oid;
        if !state.copied.contains(&oid) && self.config.snapshot.mode != SnapshotMode::Never {
            state.copies.pending.entry(name).or_default();
        }
    }

    /// Applies a survey. The stream must have passed it, so that it has shown each `TRUNCATE`.
    pub(crate) fn apply(&mut self, mut survey: Survey) {
        let tables = std::mem::take(&mut survey.tables);
        // A table that is about to be published keeps its baseline, and so does one with a problem.
        let mut kept: BTreeSet<_> = tables.iter().map(|table| table.rule.name()).collect();
        kept.extend(survey.problems.keys().cloned());
        self.forget_all_but(&kept);
        let mut problems = std::mem::take(&mut survey.problems);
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
            if let Some(cause) = baseline.and_then(|it| it.advance(table, &survey)) {
                self.invalidate(&name, &cause);
            }
            self.notice_heir(table);
            self.adopt(table, &survey);
            if let Some(gap) = gap(table, &usable, &survey) {
                problems.entry(name.clone()).or_insert(gap);
            }
            let publication = survey.publication.as_ref();
            if let Some(harm) = publication::harm(&table.description, publication, survey.version)
                && publication.is_some_and(|it| it.omits.is_empty())
                && self.warnings.insert(harm.clone())
            {
                tracing::warn!("PostgreSQL refuses updates and deletes of {name}, because {harm}");
            }
        }
        for (name, problem) in &problems {
            if self.problems.get(name) != Some(problem) {
                let error = anyhow!("records of {name} are missing, because {problem}");
                self.context.status.error(&error);
            }
        }
        self.problems = problems;
        let tables = tables.into_iter();
        self.captured = tables.map(|table| (table.rule.name(), table)).collect();
        self.track_problems();
    }

    /// The end of a problem does not bring back the changes that were missed meanwhile.
    fn track_problems(&mut self) {
        let mut solved = Vec::new();
        for (name, baseline) in &mut self.baselines {
            if self.problems.contains_key(name) {
                baseline.has_problem = true;
            } else if self.captured.contains_key(name) && std::mem::take(&mut baseline.has_problem)
            {
                solved.push(name.clone());
            }
        }
        for name in solved {
            self.invalidate(&name, "it was not fully captured for some time");
        }
    }

    fn forget_all_but(&mut self, kept: &BTreeSet<String>) {
        for (name, baseline) in &self.baselines {
            if let Some((ancestor, topic)) = &baseline.ancestor
                && kept.contains(ancestor)
                && !kept.contains(name)
            {
                self.former_heirs.push((name.clone(), topic.clone()));
            }
            // With an explicit `tables` list, the user has removed the table on purpose.
            if !kept.contains(name) && self.config.tables.is_empty() {
                self.context.status.error(&anyhow!(
                    "{name} is no longer captured, because it was dropped, renamed or taken out of the publication; its records stay as they are"
                ));
            }
        }
        self.baselines.retain(|name, _| kept.contains(name));
        self.untouched.retain(|name| kept.contains(name));
        let oids: BTreeSet<_> = self.baselines.values().map(|it| it.oid).collect();
        let state = &mut self.progress.current.state;
        state.copied.retain(|oid| oids.contains(oid));
        state.requested.retain(|name| kept.contains(name));
        state.copies.retain(|name| kept.contains(name));
    }

    /// Handles a table whose rows were added or removed without a change that the source could publish.
    pub(crate) fn invalidate(&mut self, name: &str, cause: &str) {
        let (context, mode) = (self.context, self.config.snapshot.mode);
        self.progress.shared.memory.verdicts.note_doubt(name);
        self.copies().invalidate(context, mode, name, cause);
        self.restart(name);
    }

    /// Handles a table whose changes have arrived under a wrong name, which is right from now on.
    pub(crate) fn invalidate_misnamed(&mut self, name: &str) {
        self.invalidate(name, "it was written to under another name");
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
            self.invalidate(&name, "its changes were repeated while a table was renamed");
        }
    }

    fn restart(&mut self, name: &str) {
        self.untouched.remove(name);
        self.restarted.insert(name.to_owned());
    }

    /// Schedules the copies that the user or a comparison has requested.
    pub(crate) async fn take_requests(&mut self) -> Result<()> {
        let (memory, state) = (
            &self.progress.shared.memory,
            &mut self.progress.current.state,
        );
        // A table with a problem is copied when that ends.
        let is_captured =
            |name: &str| self.captured.contains_key(name) && !self.problems.contains_key(name);
        for name in memory
            .verdicts
            .apply(self.context, &mut state.copies, is_captured)
        {
            self.invalidate(&name, verdicts::DIFFERS);
        }
        for name in self.progress.store.take_lost_copies() {
            if self.baselines.contains_key(&name) {
                self.request(&name);
            }
        }
        for request in self.progress.store.take_requests().await? {
            let schema = self.config.schemas.first().map_or("public", String::as_str);
            let names = [request.clone(), format!("{schema}.{request}")];
            let Some(name) = names.iter().find(|it| self.baselines.contains_key(*it)) else {
                self.context.status.error(&anyhow!(
                    "a copy of {request} was requested, but the source does not capture it: name it as schema.table"
                ));
                continue;
            };
            self.request(name);
        }
        Ok(())
    }

    fn request(&mut self, name: &str) {
        self.copies().request(name);
        self.progress
            .current
            .state
            .requested
            .insert(name.to_owned());
        self.progress.store.note_copy(name);
        self.restart(name);
    }

    pub(crate) fn finish_copy(&mut self, name: &str) {
        let state = &mut self.progress.current.state;
        state.copies.finish(name);
        state.requested.remove(name);
        state
            .copied
            .extend(self.baselines.get(name).map(|it| it.oid));
    }

    pub(crate) fn copies(&mut self) -> &mut Copies {
        &mut self.progress.current.state.copies
    }

    /// The tables that need a copy and can be read.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &String> {
        let pending = self.progress.current.state.copies.pending.keys();
        pending.filter(|name| self.captured.contains_key(*name))
    }

    pub(crate) fn stale(&self) -> Vec<StaleTable> {
        let mut stale = self.progress.current.state.copies.stale_tables();
        stale.retain(|entry| !self.problems.contains_key(&entry.table));
        stale.extend(self.problems.iter().map(|(table, cause)| StaleTable {
            table: table.clone(),
            cause: cause.clone(),
        }));
        stale
    }

    pub(crate) async fn save(&mut self, publisher: &mut Publisher) -> Result<()> {
        self.progress.store.attach(&self.baselines)?;
        self.progress.save(publisher).await
    }
}

/// Why the stream of a published table lacks rows or changes.
fn gap(table: &Captured, captured: &BTreeSet<u32>, survey: &Survey) -> Option<String> {
    let description = &table.description;
    let omits = &survey.publication.as_ref()?.omits;
    if !omits.is_empty() {
        return Some(format!(
            "the publication leaves out {omits}: set its parameter publish to the default"
        ));
    }
    if let Some((_, heir)) = description
        .heirs
        .iter()
        .find(|(oid, _)| !captured.contains(oid))
    {
        return Some(format!(
            "{heir} inherits from it and has rows of its own: capture that table too"
        ));
    }
    if let Some(part) = description.parts.iter().find(|part| !part.is_logged) {
        return Some(format!(
            "its partition {} is unlogged or foreign: run SET LOGGED on it, or detach it",
            part.name
        ));
    }
    let mut parts = description.parts.iter();
    let part =
        parts.find(|part| description.key.is_empty() && part.has_identity && !part.is_full)?;
    Some(format!(
        "it has no key, and {} does not log whole rows: set REPLICA IDENTITY FULL",
        part.name
    ))
}
