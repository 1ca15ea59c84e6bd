//! The setting `index`, with its placeholders.

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, Utc};
use rivven_protocol::MessageData;
use serde::Deserialize;

use crate::sink::envelope;

const PLACEHOLDERS: [&str; 4] = ["{topic}", "{schema}", "{table}", "{date}"];
/// Elasticsearch allows 255. The rest is for the prefix of the index with deleted rows.
const MAX_NAME_BYTES: usize = 240;

pub(super) struct Template(String);

#[derive(Deserialize)]
struct Event {
    stream: String,
}

impl Template {
    pub(super) fn new(text: String) -> Self {
        Self(text)
    }

    fn without_placeholders(&self) -> String {
        self.fill("x")
    }

    fn fill(&self, value: &str) -> String {
        let replace = |text: String, placeholder: &&str| text.replace(placeholder, value);
        PLACEHOLDERS.iter().fold(self.0.clone(), replace)
    }

    /// A pattern that matches every index of this template.
    pub(super) fn pattern(&self) -> String {
        self.fill("*")
    }

    /// Elasticsearch resolves a name like `<logs-{now/d}>` itself.
    fn is_date_math(&self) -> bool {
        self.0.starts_with('<')
    }

    pub(super) fn warning(&self) -> Option<String> {
        (self.without_placeholders().contains('{') && !self.is_date_math()).then(|| {
            let known = PLACEHOLDERS.join(", ");
            format!("index has an unknown placeholder, which is taken literally: use {known}")
        })
    }

    /// A truncate deletes by the index's name, so that must not be a pattern or a list.
    pub(super) fn check_for_rows(&self) -> Result<()> {
        ensure!(
            !self.0.contains("{date}") && !self.is_date_math(),
            "with document_id: key, a row must stay in one index: remove the date from index"
        );
        let name = self.without_placeholders();
        ensure!(
            !name.is_empty() && !name.starts_with(['_', '-', '+', '.']) && clean(&name) == name,
            "index is invalid: use lower-case letters, digits, -, _, {{topic}}, {{schema}} and {{table}}"
        );
        Ok(())
    }

    /// The index name for a record. Fails only if the record is invalid.
    pub(super) fn name(&self, topic: &str, record: &MessageData) -> Result<String> {
        let table = || {
            let json = envelope::as_json(&record.value)?;
            let event: Event = serde_json::from_str(json.get()).ok()?;
            Some(event.stream)
        };
        self.expand(topic, envelope::time(record), table)
    }

    /// The index that has the rows of a table. A template for rows has no date.
    pub(super) fn name_for_table(&self, topic: &str, table: &str) -> Result<String> {
        self.expand(topic, DateTime::UNIX_EPOCH, || Some(table.to_owned()))
    }

    fn expand(
        &self,
        topic: &str,
        time: DateTime<Utc>,
        table: impl FnOnce() -> Option<String>,
    ) -> Result<String> {
        if !PLACEHOLDERS.iter().any(|name| self.0.contains(name)) {
            return Ok(self.0.clone());
        }
        let mut name = self.0.replace("{topic}", &clean(topic));
        if name.contains("{date}") {
            name = name.replace("{date}", &time.format("%Y.%m.%d").to_string());
        }
        if name.contains("{schema}") || name.contains("{table}") {
            let table = table();
            let (schema, table) = table
                .as_ref()
                .and_then(|table| table.split_once('.'))
                .context("index names a schema or table, but the record is not from a table")?;
            name = name
                .replace("{schema}", &clean(schema))
                .replace("{table}", &clean(table));
        }
        // Names must not begin with `_`, `-` or `+`, and a leading `.` would select a system index.
        if self.0.starts_with('{') {
            name = name.trim_start_matches(['_', '-', '+', '.']).to_owned();
        }
        ensure!(
            (1..=MAX_NAME_BYTES).contains(&name.len()),
            "the name of its index would be empty or longer than {MAX_NAME_BYTES} bytes"
        );
        Ok(name)
    }
}

/// Makes text valid within the name of an index.
fn clean(text: &str) -> String {
    let is_special = |c: char| c.is_control() || r#"\/*?"<>| ,#:{}"#.contains(c);
    text.to_lowercase().replace(is_special, "_")
}
