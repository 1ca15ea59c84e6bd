//! What a source publishes of a table whose hidden column `email` meets migrations and edits.

use serde_json::{Value, json};

use self::columns::{ColumnId, Columns, Histories};
use self::rule::Rule;
#[path = "../../src/source/columns.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod columns;
#[path = "../../src/source/rule.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod rule;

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
    histories: Histories,
}

impl Source {
    fn running(rule: Rule) -> Self {
        let mut histories = Histories::default();
        histories.note_catalog(&rule, &columns("id:1 v:2 email:3"));
        Self { rule, histories }
    }

    fn restart(&mut self, rule: Rule, catalog: &str) -> anyhow::Result<()> {
        self.histories = serde_json::from_value(json!(self.histories))?;
        self.histories.note_rule(&rule);
        self.histories.check(&rule, &columns(catalog))?;
        self.histories.note_catalog(&rule, &columns(catalog));
        self.rule = rule;
        Ok(())
    }

    /// The columns of a change whose values are published, or `None` if the source stops.
    fn shows(&mut self, logged: &str) -> Option<String> {
        let fit = self.histories.fit(&self.rule, &columns(logged));
        let shown: Vec<_> = columns(logged)
            .into_keys()
            .filter(|it| fit.rule.shows(it))
            .collect();
        fit.misfit.is_none().then(|| shown.join(" "))
    }

    /// Returns the columns for which the table needs a copy.
    fn catch_up(&mut self, catalog: &str) -> Vec<String> {
        self.histories.settle(&self.rule, &columns(catalog));
        self.histories.take_withheld(&self.rule, &columns(catalog))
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

        source.histories.rewind();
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
    let histories = Histories::of_matched([&rule].into_iter());
    let mut source = Source { rule, histories };
    assert!(source.restart(hiding(&["email"]), "id v").is_err());
    source.histories.recall("s.t", &columns("id v"));
    assert!(source.restart(hiding(&["email"]), "id v mail").is_err());
    source.restart(hiding(&["email"]), "id v").unwrap();
}

#[test]
fn without_a_history_waiting_changes_show_only_the_present_columns() {
    let mut source = Source::running(hiding(&[]));
    assert_eq!(source.shows("id v other").unwrap(), "id other v");
    source.histories.note_loss();
    for _ in 0..2 {
        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.shows("id v email").unwrap(), "id v");
        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.histories.pass_loss().unwrap(), ["s.t"]);
        assert!(source.histories.take_incomplete("s.t"));

        source.restart(hiding(&[]), "id v").unwrap();
        assert_eq!(source.shows("id v new").unwrap(), "id new v");
        assert!(!source.histories.take_incomplete("s.t"));
        source.histories.rewind();
    }
}
