//! What a source publishes of a table whose hidden column `email` meets migrations and edits.

use serde_json::{Value, json};

use self::hidden_by_table::{HiddenByTable, TableHash};
use self::rule::Rule;
use self::schema_history::{ColumnId, Columns, SchemaHistory};
#[path = "../../src/source/hidden_by_table.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod hidden_by_table;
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
fn a_rename_stops_the_source_also_if_another_column_takes_the_name() {
    for catalog in ["id:1 v:2 old:3 email:4", "id:1 email:2 v:3"] {
        let mut source = Source::running(hiding(&["email"]));
        assert_eq!(source.shows(catalog), None, "{catalog}");
        assert!(source.restart(hiding(&["email"]), catalog).is_err());
    }
    let mut source = Source::running(hiding(&["email"]));
    let added_again = "id:1 v:2 other:4 email:5";
    assert_eq!(source.shows(added_again).unwrap(), "id other v");
    source.restart(hiding(&["email"]), added_again).unwrap();
}

#[test]
fn a_column_that_columns_leaves_out_takes_a_listed_name_only_with_consent() {
    let listing = |names: &[&str]| rule(json!({ "columns": names }));
    let mut source = Source::running(listing(&["id", "v"]));
    assert!(source.restart(listing(&["id", "v"]), "id:1 v:3").is_err());
    for _ in 0..2 {
        let consent = listing(&["id", "v", "email"]);
        source.restart(consent, "id:1 v:3").unwrap();
        source.catch_up("id:1 v:3");
    }
}

#[test]
fn the_order_of_a_change_shows_a_rename_that_the_catalog_no_longer_has() {
    let mut source = Source::running(hiding(&["email"]));
    source
        .restart(hiding(&["email"]), "id:1 v:2 email:4")
        .unwrap();
    for (logged, moved) in [
        ("id v email new", vec![]),
        ("id email", vec![]),
        ("id v old email", vec!["old"]),
        ("id email v", vec!["v"]),
    ] {
        let logged: Vec<_> = logged.split(' ').map(str::to_owned).collect();
        assert_eq!(source.schema_history.moved("s.t", &logged), moved);
    }
}

#[test]
fn a_column_that_was_computed_from_a_hidden_one_is_hidden_for_as_long_as_that() {
    let mut history = SchemaHistory::default();
    let mut shown = |mut rule: Rule, catalog: &str, inputs: Value| {
        let columns = columns(catalog);
        let inputs = serde_json::from_value(inputs).unwrap();
        history.exclude_computed(&mut rule, &columns, &inputs);
        history.note_catalog(&rule, &columns);
        let shown: Vec<_> = columns.into_keys().filter(|it| rule.shows(it)).collect();
        shown.join(" ")
    };
    let catalog = "id:1 email:2 b:3 a:4 c:5";
    let inputs = json!({ "b": ["email"], "a": ["id", "b"], "c": ["id"] });
    assert_eq!(shown(hiding(&["email"]), catalog, inputs), "c id");
    // The columns have lost their expressions, and kept their values.
    assert_eq!(shown(hiding(&["email"]), catalog, json!({})), "c id");
    let replaced = "id:1 email:2 b:6";
    assert_eq!(shown(hiding(&["email"]), replaced, json!({})), "b id");
    assert_eq!(shown(hiding(&[]), catalog, json!({})), "a b c email id");
}

#[test]
fn a_column_that_the_catalog_has_lost_is_published_only_if_it_was_seen_as_ordinary() {
    let mut source = Source::running(hiding(&["email"]));
    let shown = |source: &mut Source, oid, logged: &str| {
        let (history, logged) = (&mut source.schema_history, columns(logged));
        let mut effective = history.effective_rule(&source.rule, &logged);
        history.withhold_unless_ordinary(&mut effective, Some(oid), logged.keys());
        let shown: Vec<_> = logged
            .into_keys()
            .filter(|it| effective.rule.shows(it))
            .collect();
        shown.join(" ")
    };
    let catalog = columns("id:1 v:2 email:3 twice:4");
    source
        .schema_history
        .note_generated("s.t", &catalog, |it| it == "twice");
    source.restart(hiding(&["email"]), "id:1 email:3").unwrap();
    assert_eq!(shown(&mut source, 1, "id v email twice new"), "id v");
    assert_eq!(shown(&mut source, 2, "id v email"), "");
    source.catch_up("id:1 email:3");
    assert_eq!(shown(&mut source, 1, "id v email"), "id");
    source.schema_history.forget_ordinary("s.t");
    assert_eq!(shown(&mut source, 1, "id email"), "");

    source.rule = source.rule.for_table("s", "other");
    assert_eq!(shown(&mut source, 3, "id v"), "id v");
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

/// Without masks, a PostgreSQL checkpoint takes six bytes for a table, and one of MySQL its whole name.
#[test]
fn the_hidden_columns_of_many_tables_take_less_than_six_bytes_for_each() {
    let tables = (0..200).map(|it| (format!("public.orders_{it}"), json!(["email", "phone"])));
    let of_0_1_5: HiddenByTable = serde_json::from_value(tables.collect()).unwrap();
    let stored = json!(of_0_1_5).to_string();
    assert!(stored.len() < 6 * 200, "{stored}");

    let hidden: HiddenByTable = serde_json::from_str(&stored).unwrap();
    assert!(hidden == of_0_1_5);
    let of = |table| hidden.columns(TableHash::of(table)).collect::<Vec<_>>();
    assert_eq!(of("public.orders_199"), ["email", "phone"]);
    assert!(of("public.orders_200").is_empty());
}

#[test]
fn without_a_history_the_hash_of_a_table_tells_that_it_had_a_hidden_column() {
    // The second name has the same hash.
    let (tables, other) = (["s.plumless", "s.buckeroo"], "s.other");
    assert!(TableHash::of(tables[0]) == TableHash::of(tables[1]));
    let rule = |table: &str| {
        let mut rule = hiding(&["email"]).for_table("s", &table[2..]);
        rule.is_implicit = true;
        rule
    };
    let hidden = serde_json::from_value(json!({ tables[0]: ["email"], "s.absent": ["email"] }));
    let mut history = SchemaHistory::default();
    history.note_lost_history();
    history.add_hidden(&hidden.unwrap());
    let is_refused =
        |history: &SchemaHistory, table| history.check(&rule(table), &columns("id mail")).is_err();
    for table in tables {
        assert!(is_refused(&history, table), "{table}");
        history.note_catalog(&rule(table), &columns("id email"));
    }
    assert!(!is_refused(&history, other));

    // A table that returns later is still known, also if the history is lost again.
    history.end_lost_history();
    let restarted: SchemaHistory = serde_json::from_value(json!(history)).unwrap();
    let mut lost_again = SchemaHistory::default();
    lost_again.add_hidden(&restarted.hidden_by_table());
    for history in [restarted, lost_again] {
        assert!(is_refused(&history, "s.absent") && is_refused(&history, tables[0]));
    }
}

#[test]
fn a_stored_unsent_column_is_hidden_once_it_is_sent_under_any_name() {
    let unsent = json!({ "mail": { "id": { "table": 1, "number": 4 }, "inputs": ["email"] } });
    let stored = json!({ "s.t": { "unsent": unsent } });
    let history: SchemaHistory = serde_json::from_value(stored).unwrap();
    let (mut rule, columns) = (hiding(&["email"]), columns("v:2 email:3 renamed:4"));
    history.exclude_computed(&mut rule, &columns, &rule::Inputs::new());
    assert!(!rule.hides("v") && rule.hides("renamed"));
}
