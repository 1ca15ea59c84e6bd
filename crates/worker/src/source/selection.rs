//! The settings that select tables, columns and existing rows, for both databases.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::broker::{check_topic_name, is_name_character};
use crate::config::parse;
use crate::status::Status;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Snapshot {
    pub(crate) mode: SnapshotMode,
}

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

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rule {
    pub(crate) schema: String,
    pub(crate) table: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    columns: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exclude_columns: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    column_masks: BTreeMap<String, String>,
    #[serde(skip)]
    pub(crate) ancestor: Option<Ancestor>,
}

/// The listed table from which a table inherits, and for whose sake it is captured.
#[derive(Clone, PartialEq)]
pub(crate) struct Ancestor {
    pub(crate) name: String,
    /// The user has selected no other columns.
    columns: Vec<String>,
}

#[derive(PartialEq)]
pub(crate) enum Visibility {
    Visible,
    Masked(String),
    Excluded,
}

impl Rule {
    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.schema, self.table)
    }

    /// The rule for a table that inherits from this one, which has `topic` and `columns`.
    pub(crate) fn for_heir(
        &self,
        (schema, table): (&str, &str),
        topic: &str,
        columns: &[String],
    ) -> Self {
        let mut rule = self.clone();
        (rule.schema, rule.table) = (schema.to_owned(), table.to_owned());
        rule.topic = Some(topic.to_owned());
        rule.ancestor.get_or_insert_with(|| Ancestor {
            name: self.name(),
            columns: columns.to_vec(),
        });
        rule
    }

    /// Whether an inheriting table has added this column to those of the listed table.
    pub(crate) fn is_added_by_heir(&self, column: &String) -> bool {
        self.ancestor
            .as_ref()
            .is_some_and(|it| !it.columns.contains(column))
    }

    pub(crate) fn is_for(&self, schema: &str, table: &str) -> bool {
        self.schema == schema && self.table == table
    }

    pub(crate) fn visibility(&self, column: &String) -> Visibility {
        let listed = self.columns.is_empty() || self.columns.contains(column);
        if !listed || self.is_added_by_heir(column) || self.exclude_columns.contains(column) {
            return Visibility::Excluded;
        }
        self.column_masks
            .get(column)
            .cloned()
            .map_or(Visibility::Visible, Visibility::Masked)
    }

    /// The visible ones of `columns`, and the masked ones with their masks.
    pub(crate) fn published(&self, columns: &[String]) -> (Vec<String>, Vec<(String, String)>) {
        let (mut visible, mut masked) = (Vec::new(), Vec::new());
        for column in columns {
            match self.visibility(column) {
                Visibility::Visible => visible.push(column.clone()),
                Visibility::Masked(mask) => masked.push((column.clone(), mask)),
                Visibility::Excluded => {}
            }
        }
        (visible, masked)
    }

    /// Whether renaming a masked or excluded column to `new` would expose it. `old` may be in any case.
    pub(crate) fn is_evaded_by(&self, old: &str, new: &String) -> bool {
        let mut hidden = self.exclude_columns.iter().chain(self.column_masks.keys());
        hidden.any(|column| column.to_lowercase() == old.to_lowercase())
            && self.visibility(new) == Visibility::Visible
    }

    /// A mask with a misspelled name would publish the column that it was meant to hide.
    pub(crate) fn check_columns(&self, existing: &[String]) -> Result<()> {
        let mut named = self
            .columns
            .iter()
            .chain(&self.exclude_columns)
            .chain(self.column_masks.keys());
        if let Some(missing) = named.find(|column| !existing.contains(column)) {
            bail!(
                "{} has no column {missing:?}: correct its columns, exclude_columns or column_masks",
                self.name()
            );
        }
        Ok(())
    }
}

/// Parses a list of `schema.table` texts and rules.
pub(crate) fn parse_rules(entries: &[Value], default_schema: Option<&str>) -> Result<Vec<Rule>> {
    let mut rules: Vec<Rule> = Vec::new();
    for entry in entries {
        let mut rule = if let Some(name) = entry.as_str() {
            let (schema, table) = name.split_once('.').unwrap_or(("", name));
            Rule {
                schema: schema.to_owned(),
                table: table.to_owned(),
                ..Rule::default()
            }
        } else {
            parse(entry).context("in the list of tables")?
        };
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
    /// Empty selects every table.
    pub(crate) rules: Vec<Rule>,
    pub(crate) excluded: Vec<Rule>,
    topic_pattern: String,
}

impl Selection {
    pub(crate) fn new(rules: Vec<Rule>, excluded: Vec<Rule>, topic_pattern: &str) -> Result<Self> {
        if let Some(rule) = rules
            .iter()
            .find(|it| excluded.iter().any(|other| other.name() == it.name()))
        {
            bail!(
                "{} is both listed and in exclude_tables: remove one entry",
                rule.name()
            );
        }
        check_topic_name(&fill(topic_pattern, ["x"; 3]))
            .context("topic_routing takes the placeholders {database}, {schema} and {table}")?;
        Ok(Self {
            rules,
            excluded,
            topic_pattern: topic_pattern.to_owned(),
        })
    }

    pub(crate) fn excludes(&self, schema: &str, table: &str) -> bool {
        self.excluded.iter().any(|rule| rule.is_for(schema, table))
    }

    /// Changes when other tables are selected. `schemas` are those that the source captures as a whole.
    pub(crate) fn fingerprint(&self, schemas: &[String]) -> u32 {
        let names = |rules: &[Rule]| rules.iter().map(Rule::name).collect::<BTreeSet<_>>();
        let schemas: BTreeSet<_> = schemas.iter().filter(|_| self.rules.is_empty()).collect();
        let all = json!([names(&self.rules), names(&self.excluded), schemas]);
        crc32fast::hash(all.to_string().as_bytes())
    }

    pub(crate) fn rule(&self, schema: &str, table: &str) -> Option<Rule> {
        if self.rules.is_empty() && !self.excludes(schema, table) {
            return Some(Rule {
                schema: schema.to_owned(),
                table: table.to_owned(),
                ..Rule::default()
            });
        }
        self.rules
            .iter()
            .find(|rule| rule.is_for(schema, table))
            .cloned()
    }

    pub(crate) fn topic(&self, database: &str, rule: &Rule) -> String {
        rule.topic
            .clone()
            .unwrap_or_else(|| fill(&self.topic_pattern, [database, &rule.schema, &rule.table]))
    }
}

/// Reports the entries of `exclude_tables` that name no table: the intended one may then be captured.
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

fn fill(pattern: &str, names: [&str; 3]) -> String {
    let [database, schema, table] = names.map(|name| name.replace(|c| !is_name_character(c), "_"));
    pattern
        .replace("{database}", &database)
        .replace("{schema}", &schema)
        .replace("{table}", &table)
}
