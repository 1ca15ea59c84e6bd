//! Keeps masked and excluded ("hidden") columns hidden through migrations and edits of the settings.
//!
//! A rule names its columns. But a change that still waits in the log has the column names of its own time,
//! while the catalog has today's. Suppose that `email` is masked, and then renamed to `contact`. The rule no
//! longer matches, and the values would be published. So the source remembers which columns existed together
//! with `email`. Any other column may be `email` under a new name, and the table is refused until the user
//! corrects the rule.
//!
//! If another column takes the name `email`, the rule still matches. MySQL's log shows such a rename. With
//! PostgreSQL, the source recognizes the column by its number in the catalog, or by its place in a change.
//!
//! A generated column can reveal a hidden one, and the log does not say which columns are generated. So a change
//! with a hidden column has only those other columns that the catalog shows, or has shown as ordinary.
//!
//! After an edit of the settings, the old rule also stays in force until the stream has passed the edit. A
//! source that has lost this history publishes only today's columns until it has caught up.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

use super::hidden_by_table::{HiddenByTable, TableHash};
use super::rule::{Inputs, Rule, Visibility};

/// Identifies a column across renames. Only PostgreSQL's catalog has one.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct ColumnId {
    pub(crate) table: u32,
    pub(crate) number: i16,
}

/// The columns of a table at one moment, by name.
pub(crate) type Columns = BTreeMap<String, Option<ColumnId>>;

pub(crate) fn without_ids(names: &[String]) -> Columns {
    names.iter().map(|name| (name.clone(), None)).collect()
}

fn table_oid(columns: &Columns) -> Option<u32> {
    columns.values().flatten().map(|id| id.table).next()
}

/// The configured rule, tightened by what earlier rules hide of a change's columns.
pub(crate) struct EffectiveRule {
    pub(crate) rule: Rule,
    /// Why no row may be published.
    pub(crate) refusal: Option<String>,
    /// The columns that `rule` excludes because they may have hidden values, as under a lost rule.
    pub(crate) possibly_hidden: BTreeSet<String>,
}

/// A masked or excluded column that is not known to be dropped.
#[derive(Clone, Default, Serialize, Deserialize)]
struct HiddenColumn {
    id: Option<ColumnId>,
    /// The columns that the table had at the same time.
    #[serde(rename = "beside")]
    coexisting: BTreeSet<String>,
    /// The columns that came before it, if the catalog has numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preceding: Option<BTreeSet<String>>,
    /// The hidden columns that it is or was computed from, if only those make it hidden.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    inputs: BTreeSet<String>,
}

/// A generated column that PostgreSQL does not send. It sends the column, with all its computed values, as soon as
/// the column loses its expression. The catalog then no longer has the inputs.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct UnsentColumn {
    pub(crate) id: ColumnId,
    pub(crate) inputs: BTreeSet<String>,
}

/// Columns that the catalog has shown as not generated.
#[derive(Clone, Serialize, Deserialize)]
struct OrdinaryColumns {
    /// The OID of their table in PostgreSQL, where the catalog can show its successor before the stream does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oid: Option<u32>,
    names: BTreeSet<String>,
}

/// The columns that come before this one, if they have numbers.
fn preceding(name: &str, columns: &Columns) -> Option<BTreeSet<String>> {
    let own = (*columns.get(name)?)?.number;
    let before = columns
        .iter()
        .filter(|(_, id)| id.is_some_and(|it| it.number < own));
    Some(before.map(|(name, _)| name.clone()).collect())
}

/// What the source remembers of one table.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct TableHistory {
    /// The rules under which the waiting changes were written, including the present one.
    rules: Vec<Rule>,
    /// Replaced rules whose changes the stream has passed.
    retired: Vec<Rule>,
    /// Names that the table has had, so a rule with one of them is not misspelled.
    matched: BTreeSet<String>,
    hidden: BTreeMap<String, HiddenColumn>,
    /// The columns that the setting `columns` leaves out, if the catalog has numbers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    unlisted: BTreeMap<String, ColumnId>,
    /// A dropped column stays listed, because waiting changes may have it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    unsent: BTreeMap<String, UnsentColumn>,
    /// A dropped column stays listed here too, until the stream has passed the drop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ordinary: Vec<OrdinaryColumns>,
    /// Columns that the present rule shows, but that some changes lack. If the table has one later, it needs
    /// a copy.
    withheld: BTreeSet<String>,
    /// Columns that changes lack because they may have had hidden values, until the stream has passed those.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    doubtful: BTreeSet<String>,
    /// The columns when the source started. The present rule alone decides on these.
    #[serde(skip)]
    at_start: Option<BTreeSet<String>>,
}

impl TableHistory {
    fn note_columns(&mut self, columns: &Columns) {
        for rule in &self.rules {
            let exists = |name: &&String| rule.is_among(name, columns.keys());
            self.matched.extend(rule.named().filter(exists).cloned());
            for name in rule.hidden().filter(exists) {
                let hidden = self.hidden.entry(name.clone()).or_default();
                hidden.coexisting.extend(columns.keys().cloned());
            }
        }
    }

    /// A column that `rule` hides, and that may have been renamed to `column`.
    fn old_name<'a>(&self, rule: &'a Rule, columns: &Columns, column: &str) -> Option<&'a String> {
        let id = columns.get(column).copied().flatten();
        rule.hidden().find(|name| {
            self.hidden.get(*name).is_some_and(|hidden| {
                let is_new = !hidden.coexisting.contains(column);
                (id.is_some() && id == hidden.id)
                    || (is_new && !rule.is_among(name, columns.keys()))
            })
        })
    }

    /// The columns that this one was computed from. Its values stay when it loses its expression.
    fn earlier_inputs(&self, column: &str, id: Option<ColumnId>) -> impl Iterator<Item = &String> {
        let hidden = self
            .hidden
            .iter()
            .map(|(name, it)| (name, it.id, &it.inputs));
        let unsent = self
            .unsent
            .iter()
            .map(|(name, it)| (name, Some(it.id), &it.inputs));
        let same = hidden
            .chain(unsent)
            .filter(move |(name, known, _)| match id {
                Some(_) => *known == id,
                None => *name == column,
            });
        same.flat_map(|(.., inputs)| inputs)
    }

    /// Notes which columns the setting `columns` leaves out. It may keep listing one that was renamed.
    fn note_unlisted(&mut self, rule: &Rule, columns: &Columns) {
        let earlier = std::mem::take(&mut self.unlisted).into_keys();
        self.matched
            .extend(earlier.filter(|it| rule.is_among(it, rule.named())));
        for (name, id) in columns.iter().filter(|(name, _)| !rule.lists(name)) {
            self.unlisted.extend(id.map(|id| (name.clone(), id)));
        }
    }

    /// The strictest visibility that an earlier rule gives to a column of a waiting change.
    fn earlier_visibility(&self, rule: &Rule, columns: &Columns, column: &String) -> Visibility {
        if self.at_start.as_ref().is_some_and(|it| it.contains(column)) {
            return Visibility::Visible;
        }
        let replaced = self.rules.iter().filter(|it| !it.treats_columns_like(rule));
        let visibility = |earlier: &Rule| match earlier.visibility(column) {
            Visibility::Visible if self.old_name(earlier, columns, column).is_some() => {
                Visibility::Excluded
            }
            visibility => visibility,
        };
        replaced
            .map(visibility)
            .max()
            .unwrap_or(Visibility::Visible)
    }

    /// Fails if the rule names an unknown column, or if a hidden column may have been renamed to one that
    /// `is_published`.
    fn check(
        &self,
        rule: &Rule,
        columns: &Columns,
        is_published: impl Fn(&String) -> bool,
    ) -> Result<()> {
        let table = rule.name();
        let known = || {
            columns
                .keys()
                .chain(&self.matched)
                .chain(self.unlisted.keys())
        };
        let is_unknown = |it: &&String| !rule.is_among(it, known());
        if rule.is_listed()
            && let Some(name) = rule.named().find(is_unknown)
        {
            bail!(
                "{table} has no column {name:?}: correct its columns, exclude_columns or column_masks"
            );
        }
        let published = || columns.keys().filter(|it| is_published(it));
        for (old, id) in self.unlisted.iter().filter(|(old, _)| !rule.lists(old)) {
            if let Some(new) = published().find(|it| columns[*it] == Some(*id)) {
                bail!(unlisted_rename(&table, old, new));
            }
        }
        let renames: BTreeMap<_, _> = published()
            .filter_map(|new| Some((new, self.old_name(rule, columns, new)?)))
            .collect();
        if let Some(old) = renames.values().next() {
            let names: Vec<_> = renames.keys().map(|it| format!("{it:?}")).collect();
            let what = if columns.contains_key(*old) {
                "another"
            } else {
                "no"
            };
            bail!(
                "{table} has {what} column {old:?}, and its hidden values may now be in {}: add the column that has them to column_masks or exclude_columns; if no published column has them, remove the rule for {old:?}",
                names.join(" or ")
            );
        }
        Ok(())
    }
}

/// The error for a column that the setting `columns` has left out, and that has taken a listed name.
pub(crate) fn unlisted_rename(table: &str, old: &str, new: &str) -> String {
    format!(
        "the unpublished column {old:?} of {table} was renamed to {new:?}: hide that column, or add {old:?} to columns to publish its values"
    )
}

/// The source does not know under which rules its waiting changes were written.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct LostHistory {
    /// The stream has passed those changes.
    is_passed: bool,
    /// The tables of which values were withheld, until their repair is planned.
    incomplete: BTreeSet<String>,
    /// The columns that each table has now.
    #[serde(skip)]
    present: BTreeMap<String, Columns>,
}

impl LostHistory {
    /// Excludes the columns of a change that its table no longer has.
    fn withhold(&mut self, effective: &mut EffectiveRule, columns: &Columns) {
        let table = effective.rule.name();
        let present = self.present.get(&table);
        for column in columns.keys() {
            if effective.rule.shows(column) && !present.is_some_and(|it| it.contains_key(column)) {
                effective.rule.exclude(column);
                effective.possibly_hidden.insert(column.clone());
                self.incomplete.insert(table.clone());
            }
        }
    }
}

/// What a source remembers of the tables whose rules name columns, by `stream` name.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SchemaHistory {
    /// After [`Self::add_hidden`], a table that the source has not seen since is listed under its [`TableHash`].
    #[serde(flatten)]
    tables: BTreeMap<String, TableHistory>,
    /// It is stored among the tables, under a name that no table has.
    #[serde(rename = "*", skip_serializing_if = "Option::is_none")]
    lost_history: Option<LostHistory>,
}

impl SchemaHistory {
    /// For a checkpoint without `histories`, whose capture settings have a rule only if all its names matched.
    pub(crate) fn from_legacy_rules<'a>(rules: impl Iterator<Item = &'a Rule>) -> Self {
        let entry = |rule: &Rule| {
            let history = TableHistory {
                rules: vec![rule.clone()],
                matched: rule.named().cloned().collect(),
                hidden: rule
                    .hidden()
                    .map(|it| (it.clone(), HiddenColumn::default()))
                    .collect(),
                ..TableHistory::default()
            };
            (rule.name(), history)
        };
        Self {
            tables: rules.filter(|it| it.names_columns()).map(entry).collect(),
            lost_history: None,
        }
    }

    pub(crate) fn hidden_by_table(&self) -> HiddenByTable {
        let mut hidden = HiddenByTable::default();
        for (table, history) in self.tables.iter().filter(|(_, it)| !it.hidden.is_empty()) {
            hidden.add(TableHash::of(table), history.hidden.keys().cloned());
        }
        hidden
    }

    /// Stands in for a lost history. If a table lacks one of these columns, any other may have its values.
    pub(crate) fn add_hidden(&mut self, hidden: &HiddenByTable) {
        for hash in hidden.tables() {
            self.tables.entry(hash.to_string()).or_default();
        }
        for (table, history) in &mut self.tables {
            for name in hidden.columns(TableHash::of(table)) {
                history.matched.insert(name.clone());
                history.hidden.entry(name.clone()).or_default();
            }
        }
    }

    fn table(&self, table: &str) -> Option<&TableHistory> {
        let by_hash = || self.tables.get(&TableHash::of(table).to_string());
        self.tables.get(table).or_else(by_hash)
    }

    /// Lists a table under its name if it is listed only under its hash. That entry stays for now, because
    /// another table may have the same hash.
    fn identify(&mut self, table: &str) {
        if !self.tables.contains_key(table)
            && let Some(history) = self.table(table)
        {
            self.tables.insert(table.to_owned(), history.clone());
        }
    }

    fn forget_identified_hashes(&mut self) {
        let names = self.tables.keys();
        let names = names.filter(|it| TableHash::parse(it).is_none());
        let hashes: Vec<_> = names.map(|it| TableHash::of(it)).collect();
        for hash in hashes {
            self.tables.remove(&hash.to_string());
        }
    }

    /// Completes [`Self::from_legacy_rules`] with the columns that the baselines of such a checkpoint have.
    pub(crate) fn add_legacy_columns(&mut self, table: &str, columns: &Columns) {
        self.identify(table);
        let all = self
            .tables
            .get_mut(table)
            .into_iter()
            .flat_map(|it| &mut it.hidden);
        for (name, hidden) in all.filter(|(_, it)| it.coexisting.is_empty()) {
            hidden.id = columns.get(name).copied().flatten();
            hidden.coexisting = columns.keys().cloned().collect();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.lost_history.is_none()
    }

    /// Notes that unknown rules may have hidden columns of the waiting changes.
    pub(crate) fn note_lost_history(&mut self) {
        self.lost_history.get_or_insert_default().is_passed = false;
    }

    fn active_lost_history(&mut self) -> Option<&mut LostHistory> {
        self.lost_history.as_mut().filter(|it| !it.is_passed)
    }

    /// Whether columns are withheld because the history is lost, which [`Self::end_lost_history`] reports.
    pub(crate) fn is_lost(&self) -> bool {
        self.lost_history.as_ref().is_some_and(|it| !it.is_passed)
    }

    /// Notes that the stream has passed all changes from before the start. If the history was lost, returns
    /// the tables of which values were withheld meanwhile.
    pub(crate) fn end_lost_history(&mut self) -> Option<Vec<String>> {
        let lost_history = self.active_lost_history()?;
        lost_history.is_passed = true;
        lost_history.present.clear();
        let incomplete = lost_history.incomplete.iter().cloned().collect();
        self.forget_identified_hashes();
        Some(incomplete)
    }

    /// Returns true once for a table of which values were withheld. Call it after [`Self::end_lost_history`].
    pub(crate) fn take_incomplete(&mut self, table: &str) -> bool {
        self.lost_history
            .as_mut()
            .is_some_and(|it| it.incomplete.remove(table))
    }

    /// Notes that a rule applies from now on, whether or not it fits.
    pub(crate) fn note_rule(&mut self, rule: &Rule) {
        self.identify(&rule.name());
        // Stored rules do not say how their database compares names.
        if let Some(history) = self.tables.get_mut(&rule.name()) {
            for earlier in &mut history.rules {
                earlier.ignores_case = rule.ignores_case;
            }
        }
        if rule.names_columns() {
            let rules = &mut self.tables.entry(rule.name()).or_default().rules;
            if !rules.iter().any(|it| it.treats_columns_like(rule)) {
                rules.push(rule.clone());
            }
        }
    }

    /// Lets a rule name a column that an error asks to hide, even if only the log still has it.
    pub(crate) fn note_name(&mut self, table: &str, column: &str) {
        if let Some(history) = self.tables.get_mut(table) {
            history.matched.insert(column.to_owned());
        }
    }

    /// Fails if `rule` could publish a hidden value of a table with these columns.
    pub(crate) fn check(&self, rule: &Rule, columns: &Columns) -> Result<()> {
        let empty = TableHistory::default();
        let history = self.table(&rule.name()).unwrap_or(&empty);
        history.check(rule, columns, |it| rule.shows(it))
    }

    /// Fails if the rule for all tables has a name that none of them has or had.
    pub(crate) fn check_wildcard(
        &self,
        rule: &Rule,
        exists: impl Fn(&String) -> bool,
    ) -> Result<()> {
        let matched = || self.tables.values().flat_map(|it| &it.matched);
        let is_unknown = |it: &&String| !exists(it) && !rule.is_among(it, matched());
        if let Some(name) = rule.named().find(is_unknown) {
            bail!("no captured table has a column {name:?}: correct the entry * of tables");
        }
        Ok(())
    }

    /// Whether the table has a hidden column that is not known to be dropped.
    pub(crate) fn has_hidden(&self, table: &str) -> bool {
        self.table(table).is_some_and(|it| !it.hidden.is_empty())
    }

    /// Makes `rule` exclude the columns that are computed from hidden ones, directly or through others.
    pub(crate) fn exclude_computed(&self, rule: &mut Rule, columns: &Columns, inputs: &Inputs) {
        let history = self.table(&rule.name());
        let next = |rule: &Rule| {
            let mut candidates = columns.iter().filter(|(name, _)| !rule.hides(name));
            candidates.find_map(|(name, id)| {
                let earlier = history
                    .into_iter()
                    .flat_map(|it| it.earlier_inputs(name, *id));
                let all = inputs.get(name).into_iter().flatten().chain(earlier);
                let hidden: BTreeSet<_> = all.filter(|it| rule.hides(it)).cloned().collect();
                (!hidden.is_empty()).then_some((name, hidden))
            })
        };
        while let Some((column, hidden_inputs)) = next(rule) {
            rule.exclude_computed(column, hidden_inputs);
        }
    }

    /// The columns of a change that have moved from one side of a hidden column to the other, or are new before
    /// it. PostgreSQL never reorders columns, so each of these may be the hidden one under another name.
    pub(crate) fn moved<'a>(&self, table: &str, logged: &'a [String]) -> Vec<&'a String> {
        let mut moved = Vec::new();
        for (name, hidden) in self.table(table).into_iter().flat_map(|it| &it.hidden) {
            if let Some(preceding) = &hidden.preceding
                && let Some(place) = logged.iter().position(|it| it == name)
            {
                let (before, after) = logged.split_at(place);
                moved.extend(before.iter().filter(|it| !preceding.contains(*it)));
                moved.extend(after.iter().filter(|it| preceding.contains(*it)));
            }
        }
        moved
    }

    /// Withholds the `gone` columns of a change, which the catalog no longer has, if they may have been computed
    /// from a hidden one. `oid` is that of a PostgreSQL table. Call it after [`Self::effective_rule`].
    pub(crate) fn withhold_unless_ordinary<'a>(
        &mut self,
        effective: &mut EffectiveRule,
        oid: Option<u32>,
        gone: impl Iterator<Item = &'a String>,
    ) {
        let history = self.table(&effective.rule.name());
        let Some(history) = history.filter(|it| !it.hidden.is_empty()) else {
            return;
        };
        let ordinary = history.ordinary.iter().find(|it| it.oid == oid);
        let is_ordinary = |column: &String| ordinary.is_some_and(|it| it.names.contains(column));
        let unknown: Vec<_> = gone.filter(|it| !is_ordinary(it)).collect();
        for column in unknown {
            self.withhold(effective, column);
        }
    }

    /// Leaves a column out of some changes, because it may have hidden values.
    pub(crate) fn withhold(&mut self, effective: &mut EffectiveRule, column: &String) {
        if effective.rule.shows(column) {
            effective.rule.exclude(column);
            effective.possibly_hidden.insert(column.clone());
            let history = self.tables.entry(effective.rule.name()).or_default();
            history.doubtful.insert(column.clone());
        }
    }

    /// Notes columns from the catalog, which have passed [`Self::check`].
    pub(crate) fn note_catalog(&mut self, rule: &Rule, columns: &Columns) {
        self.note_rule(rule);
        if let Some(lost_history) = self.active_lost_history() {
            lost_history.present.insert(rule.name(), columns.clone());
        }
        let Some(history) = self.tables.get_mut(&rule.name()) else {
            return;
        };
        history.note_columns(columns);
        history.note_unlisted(rule, columns);
        // If such a column has hidden inputs, the next loop notes them.
        let is_sent = |id: ColumnId| columns.values().any(|it| *it == Some(id));
        history.unsent.retain(|_, it| !is_sent(it.id));
        for name in rule.hidden() {
            if let Some((hidden, id)) = history.hidden.get_mut(name).zip(columns.get(name)) {
                hidden.id = *id;
                hidden.inputs = rule.computed.get(name).cloned().unwrap_or_default();
                // Waiting changes may still have the earlier order.
                hidden.preceding = hidden.preceding.take().or_else(|| preceding(name, columns));
            }
        }
        // The waiting values under a reused name are those of the dropped column.
        let is_reused = |name: &String| {
            let id = history.hidden.get(name).and_then(|it| it.id);
            id.is_some() && id != columns[name]
        };
        let names = columns.keys().filter(|it| !is_reused(it));
        history
            .at_start
            .get_or_insert_with(|| names.cloned().collect());
    }

    /// Adds to [`Self::note_catalog`] which of the table's `columns` are generated.
    pub(crate) fn note_generated(
        &mut self,
        table: &str,
        columns: &Columns,
        is_generated: impl Fn(&str) -> bool,
    ) {
        let history = self.tables.get_mut(table);
        let Some(history) = history.filter(|it| !it.hidden.is_empty()) else {
            return;
        };
        let oid = table_oid(columns);
        let known = history.ordinary.extract_if(.., |it| it.oid == oid);
        let mut names: BTreeSet<_> = known.flat_map(|it| it.names).collect();
        names.extend(columns.keys().cloned());
        names.retain(|it| !is_generated(it));
        history.ordinary.push(OrdinaryColumns { oid, names });
    }

    /// Notes that the stream has reached a statement that may have made any column of the table a generated one.
    pub(crate) fn forget_ordinary(&mut self, table: &str) {
        if let Some(history) = self.tables.get_mut(table) {
            history.ordinary.clear();
        }
    }

    /// Adds to [`Self::note_catalog`] the generated columns that changes do not have.
    pub(crate) fn note_unsent(&mut self, table: &str, columns: BTreeMap<String, UnsentColumn>) {
        if let Some(history) = self.tables.get_mut(table) {
            history.unsent.extend(columns);
        }
    }

    /// Returns the rule for the changes that the log has with these columns.
    pub(crate) fn effective_rule(&mut self, rule: &Rule, columns: &Columns) -> EffectiveRule {
        self.note_rule(rule);
        let mut effective = EffectiveRule {
            rule: rule.clone(),
            refusal: None,
            possibly_hidden: BTreeSet::new(),
        };
        if let Some(lost_history) = self.active_lost_history() {
            lost_history.withhold(&mut effective, columns);
        }
        let Some(history) = self.tables.get_mut(&rule.name()) else {
            return effective;
        };
        history.note_columns(columns);
        for column in columns.keys().filter(|it| rule.shows(it)) {
            match history.earlier_visibility(rule, columns, column) {
                Visibility::Visible => continue,
                Visibility::Masked(mask) => effective.rule.mask(column, mask),
                Visibility::Excluded => effective.rule.exclude(column),
            }
            history.withheld.insert(column.clone());
        }
        if let Err(error) = history.check(rule, columns, |it| effective.rule.shows(it)) {
            // The error may ask to hide a column that only the log still has.
            history.matched.extend(columns.keys().cloned());
            effective.refusal = Some(error.to_string());
        }
        effective
    }

    /// Notes that the stream has reached a moment at which the table had these columns, so that no older
    /// change waits. Returns whether that outdates earlier results of [`Self::effective_rule`].
    pub(crate) fn retire_old_rules(&mut self, rule: &Rule, columns: &Columns) -> bool {
        if self.check(rule, columns).is_err() {
            return false;
        }
        let Some(history) = self.tables.get_mut(&rule.name()) else {
            return false;
        };
        let before = history.rules.len() + history.hidden.len();
        for replaced in history
            .rules
            .extract_if(.., |it| !it.treats_columns_like(rule))
        {
            if !history
                .retired
                .iter()
                .any(|it| it.treats_columns_like(&replaced))
            {
                history.retired.push(replaced);
            }
        }
        let exists = |name: &str| rule.is_among(name, columns.keys());
        history
            .hidden
            .retain(|name, _| exists(name) && rule.hidden().any(|it| it == name));
        for (name, hidden) in &mut history.hidden {
            hidden.coexisting = columns.keys().cloned().collect();
            hidden.preceding = preceding(name, columns);
        }
        history.ordinary.retain_mut(|ordinary| {
            ordinary.names.retain(|it| columns.contains_key(it));
            ordinary.oid == table_oid(columns)
        });
        let doubtful = std::mem::take(&mut history.doubtful).into_iter();
        history.withheld.extend(doubtful.filter(|it| exists(it)));
        // Nothing follows the renames of the other columns, so a later rule must match them again.
        history
            .matched
            .retain(|name| !exists(name) || rule.is_among(name, rule.named()));
        history.rules.len() + history.hidden.len() < before
    }

    /// Applies all earlier rules again, because a source that starts over repeats all that its slot has kept.
    pub(crate) fn rewind(&mut self) {
        if let Some(lost_history) = &mut self.lost_history {
            lost_history.is_passed = false;
        }
        for history in self.tables.values_mut() {
            // The repeated changes may begin after a rename, and so never show the name in the rule.
            if let Some(rule) = history.retired.last_mut() {
                for column in &history.withheld {
                    if rule.shows(column) {
                        rule.exclude(column);
                    }
                }
            }
            history.rules.append(&mut history.retired);
        }
    }

    /// Takes the published columns whose values some records lack. Call it after [`Self::retire_old_rules`].
    pub(crate) fn take_withheld(&mut self, rule: &Rule, columns: &Columns) -> Vec<String> {
        let Some(history) = self.tables.get_mut(&rule.name()) else {
            return Vec::new();
        };
        let published = columns.keys().filter(|it| rule.shows(it));
        published
            .filter_map(|it| history.withheld.take(it))
            .collect()
    }

    /// Forgets a dropped table unless it had a hidden column, which its successor may have too.
    pub(crate) fn forget(&mut self, table: &str) {
        let is_needed =
            |it: &TableHistory| !it.matched.is_empty() || it.rules.len() + it.retired.len() > 1;
        match self.tables.get_mut(table) {
            Some(history) if is_needed(history) => {
                history.ordinary.clear();
                history.doubtful.clear();
            }
            _ => drop(self.tables.remove(table)),
        }
    }
}
