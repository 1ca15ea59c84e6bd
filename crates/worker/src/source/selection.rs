//! The settings that select tables, columns and existing rows, for both databases.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::routing;
use super::rule::Rule;
use super::rule::Visibility;
use crate::broker::check_topic_name;
use crate::config::parse;
use crate::database::MaskedColumn;
use crate::status::Status;

/// The setting `copy_for_groups`: the names and patterns of the topics that each consumer group reads.
pub(crate) type SinkGroups = BTreeMap<String, Vec<String>>;

/// The name of the entry of `tables` whose rules apply to every table.
pub(crate) const WILDCARD: &str = "*";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Snapshot {
    pub(crate) mode: SnapshotMode,
}

/// When the existing rows of tables are copied. The values are named after Debezium's `snapshot.mode`.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SnapshotMode {
    #[default]
    Initial,
    Always,
    Never,
    WhenNeeded,
    InitialOnly,
}

impl SnapshotMode {
    /// Whether a new snapshot may replace changes that the database no longer has.
    pub(crate) fn may_start_over(self) -> bool {
        matches!(self, Self::Always | Self::WhenNeeded)
    }
}

/// Parses a list of `schema.table` texts and rules.
pub(crate) fn parse_rules(entries: &[Value], default_schema: Option<&str>) -> Result<Vec<Rule>> {
    let mut rules: Vec<Rule> = Vec::new();
    for entry in entries {
        let mut rule = if let Some(name) = entry.as_str() {
            let (schema, table) = name.split_once('.').unwrap_or(("", name));
            Rule::default().for_table(schema, table)
        } else {
            parse(entry).context("in the list of tables")?
        };
        if rule.table == WILDCARD {
            ensure!(
                entries.len() == 1
                    && rule.schema.is_empty()
                    && rule.has_only_masks_and_exclusions(),
                "the table * stands for all that the source captures without a list: make it the only entry, with only column_masks and exclude_columns, and set the schema in schemas (MySQL: database)"
            );
            return Ok(vec![rule]);
        }
        ensure!(
            !rule.table.is_empty() && !rule.name().contains('*'),
            "a table has no name, or a pattern: give its exact name"
        );
        if rule.schema.is_empty() {
            rule.schema = default_schema
                .with_context(|| format!("the table {} has no schema: add one", rule.table))?
                .into();
        }
        ensure!(
            !rules
                .iter()
                .any(|other| other.is_for(&rule.schema, &rule.table)),
            "{} is listed twice: merge the entries",
            rule.name()
        );
        rule.topic.as_deref().map_or(Ok(()), check_topic_name)?;
        rules.push(rule);
    }
    Ok(rules)
}

#[derive(Default)]
pub(crate) struct Selection {
    /// The entries of `tables`. If there are none, every table is selected.
    pub(crate) rules: Vec<Rule>,
    pub(crate) excluded: Vec<Rule>,
    /// The rule of each table if none is listed.
    pub(crate) wildcard: Rule,
    topic_pattern: String,
}

impl Selection {
    pub(crate) fn new(
        mut rules: Vec<Rule>,
        excluded: Vec<Rule>,
        topic_pattern: &str,
    ) -> Result<Self> {
        ensure!(
            excluded.iter().all(|it| it.table != WILDCARD),
            "exclude_tables has a pattern: give exact names"
        );
        let mut wildcard = rules.pop_if(|it| it.table == WILDCARD).unwrap_or_default();
        // The tables that get this rule have no entry of their own, so they need not have its columns.
        wildcard.is_implicit = true;
        if let Some(rule) = rules
            .iter()
            .find(|it| excluded.iter().any(|other| other.name() == it.name()))
        {
            bail!(
                "{} is both listed and in exclude_tables: remove one entry",
                rule.name()
            );
        }
        routing::check(topic_pattern)?;
        Ok(Self {
            rules,
            excluded,
            wildcard,
            topic_pattern: topic_pattern.to_owned(),
        })
    }

    /// Whether `tables` or `exclude_tables` has an entry for this table.
    pub(crate) fn has_entry(&self, schema: &str, table: &str) -> bool {
        self.excludes(schema, table) || self.rules.iter().any(|it| it.is_for(schema, table))
    }

    pub(crate) fn excludes(&self, schema: &str, table: &str) -> bool {
        self.excluded.iter().any(|rule| rule.is_for(schema, table))
    }

    /// A hash that changes when other tables are selected. `schemas` count only if no table is listed,
    /// because a list replaces them.
    pub(crate) fn fingerprint(&self, schemas: &[String]) -> u32 {
        let names = |rules: &[Rule]| rules.iter().map(Rule::name).collect::<BTreeSet<_>>();
        let schemas: BTreeSet<_> = if self.rules.is_empty() {
            schemas.iter().collect()
        } else {
            BTreeSet::new()
        };
        let all = json!([names(&self.rules), names(&self.excluded), schemas]);
        crc32fast::hash(all.to_string().as_bytes())
    }

    pub(crate) fn rule(&self, schema: &str, table: &str) -> Option<Rule> {
        if self.rules.is_empty() && !self.excludes(schema, table) {
            return Some(self.wildcard.for_table(schema, table));
        }
        self.rules
            .iter()
            .find(|rule| rule.is_for(schema, table))
            .cloned()
    }

    pub(crate) fn topic(&self, database: &str, rule: &Rule) -> String {
        rule.topic.clone().unwrap_or_else(|| {
            routing::topic(&self.topic_pattern, [database, &rule.schema, &rule.table])
        })
    }
}

/// Reports the entries of `exclude_tables` that name no table, because a typo there publishes the table that
/// was to be excluded.
pub(crate) fn check_exclusions(
    status: &Status,
    misspelled: &[String],
    has_run: bool,
) -> Result<()> {
    if !misspelled.is_empty() {
        let names = misspelled.join(", ");
        let error = anyhow!(
            "exclude_tables names {names}, but no table has exactly that name: correct or remove it"
        );
        // Fail only at the first start. Later, the excluded table may simply have been dropped.
        ensure!(has_run, error);
        status.error(&error);
    }
    Ok(())
}

/// The visible ones of `columns`, and the masked ones.
pub(crate) fn published_columns(
    rule: &Rule,
    columns: &[String],
) -> (Vec<String>, Vec<MaskedColumn>) {
    let mut visible = Vec::new();
    let mut masked = Vec::new();
    for name in columns.iter().cloned() {
        match rule.visibility(&name) {
            Visibility::Visible => visible.push(name),
            Visibility::Masked(mask) => masked.push(MaskedColumn { name, mask }),
            Visibility::Excluded => {}
        }
    }
    (visible, masked)
}
