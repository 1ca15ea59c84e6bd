//! What a source publishes of a table whose hidden column `email` meets migrations and edits.

use serde_json::{Value, json};

use self::rule::Rule;
use self::schema_history::{ColumnId, Columns, SchemaHistory};
#[path = "../../src/source/rule.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod rule;
#[path = "../../src/source/schema_history.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod schema_history;

fn rule(settings: Value) -> Rule {
    serde_json::from_value::<Rule>(settings)
        .unwrap()
        .for_table("s", "t")
}

fn hiding(names: &[&str]) -> Rule {
    rule(json!({ "exclude_columns": names }))
}

/// Each word is a name, or a name with the column's number, as in `id:1`.
fn columns(text: &str) -> Columns {
    let column = |word: &str| match word.split_once(':') {
        Some((name, number)) => (
            name.to_owned(),
            Some(ColumnId {
                table: 1,
                number: number.parse().unwrap(),
            }),
        ),
        None => (word.to_owned(), None),
    };
    text.split(' ').map(column).collect()
}

struct Source {
    rule: Rule,
    schema_history: SchemaHistory,
}

impl Source {
    fn running(rule: Rule) -> Self {
        let mut schema_history = SchemaHistory::default();
        schema_history.note_catalog(&rule, &columns("id:1 v:2 email:3"));
        Self {
            rule,
            schema_history,
        }
    }

    fn restart(&mut self, rule: Rule, catalog: &str) -> anyhow::Result<()> {
        self.schema_history = serde_json::from_value(json!(self.schema_history))?;
        self.schema_history.note_rule(&rule);
        self.schema_history.check(&rule, &columns(catalog))?;
        self.schema_history.note_catalog(&rule, &columns(catalog));
        self.rule = rule;
        Ok(())
    }

    /// The columns of a change whose values are published, or `None` if the source stops.
    fn shows(&mut self, logged: &str) -> Option<String> {
        let effective = self
            .schema_history
            .effective_rule(&self.rule, &columns(logged));
        let shown: Vec<_> = columns(logged)
            .into_keys()
            .filter(|it| effective.rule.shows(it))
            .collect();
        effective.refusal.is_none().then(|| shown.join(" "))
    }

    /// Returns the columns for which the table needs a copy.
    fn catch_up(&mut self, catalog: &str) -> Vec<String> {
        self.schema_history
            .retire_old_rules(&self.rule, &columns(catalog));
        self.schema_history
            .take_withheld(&self.rule, &columns(catalog))
    }
}

#[test]
fn a_rule_for_a_dropped_column_stops_only_where_another_could_be_that_column() {
    let mut source = Source::running(hiding(&["email"]));
    for catalog in ["id:1 v:2 mail:3", "id v mail", "id:1 v:3"] {
        assert!(
            source.restart(hiding(&["email"]), catalog).is_err(),
            "{catalog}"
        );
    }
    source.restart(hiding(&["email"]), "id:1 v:2").unwrap();
    assert_eq!(source.shows("id v").unwrap(), "id v");
    assert_eq!(source.shows("id v phone"), None);
    source.catch_up("id v");
    assert_eq!(source.shows("id v phone").unwrap(), "id phone v");

    assert_eq!(source.shows("id v email").unwrap(), "id v");
    assert_eq!(source.shows("id v mail"), None);
    // The error has asked for this rule, although the catalog no longer has its column.
    source.restart(hiding(&["email", "mail"]), "id v").unwrap();
    assert_eq!(source.shows("id v mail").unwrap(), "id v");
}

#[test]
fn a_removed_rule_hides_the_waiting_changes_and_no_later_ones() {
    for settings in [
        json!({ "column_masks": { "email": "*" } }),
        json!({ "exclude_columns": ["email"] }),
        json!({ "columns": ["id", "v"] }),
    ] {
        let mut source = Source::running(rule(settings));
        for _ in 0..2 {
            source.restart(hiding(&[]), "id v").unwrap();
            assert_eq!(source.shows("id v email").unwrap(), "id v");
            assert_eq!(source.shows("id v renamed").unwrap(), "id v");
        }
        assert!(source.catch_up("id v").is_empty());
        assert_eq!(source.shows("id v email").unwrap(), "email id v");

        source.schema_history.rewind();
        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.shows("id v renamed").unwrap(), "id v");
        assert_eq!(source.shows("id v email").unwrap(), "id v");
    }
}

#[test]
fn a_new_column_with_the_old_name_gets_its_values_from_a_copy() {
    let mut source = Source::running(hiding(&["email"]));
    source.restart(hiding(&[]), "id:1 v:2 email:4").unwrap();
    assert_eq!(source.shows("id v email").unwrap(), "id v");
    assert_eq!(source.catch_up("id:1 v:2 email:4"), ["email"]);
    assert!(source.catch_up("id:1 v:2 email:4").is_empty());
}

#[test]
fn the_rules_of_an_earlier_worker_have_matched() {
    let rule = hiding(&["email"]);
    let schema_history = SchemaHistory::from_legacy_rules([&rule].into_iter());
    let mut source = Source {
        rule,
        schema_history,
    };
    assert!(source.restart(hiding(&["email"]), "id v").is_err());
    source
        .schema_history
        .add_legacy_columns("s.t", &columns("id v"));
    assert!(source.restart(hiding(&["email"]), "id v mail").is_err());
    source.restart(hiding(&["email"]), "id v").unwrap();
}

#[test]
fn without_a_history_waiting_changes_show_only_the_present_columns() {
    let mut source = Source::running(hiding(&[]));
    assert_eq!(source.shows("id v other").unwrap(), "id other v");
    source.schema_history.note_lost_history();
    for _ in 0..2 {
        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.shows("id v email").unwrap(), "id v");
        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.schema_history.end_lost_history().unwrap(), ["s.t"]);
        assert!(source.schema_history.take_incomplete("s.t"));

        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.shows("id v new").unwrap(), "id new v");
        assert!(!source.schema_history.take_incomplete("s.t"));
        source.schema_history.rewind();
    }
}
