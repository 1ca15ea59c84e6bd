//! Migrations and edits that could expose a hidden column, or leave a table behind unnoticed.

use rivven_protocol::Request;
use serde_json::{Map, Value, json};

use super::Case;
use crate::generated::{Database, Engine};
use crate::support::backup::Archive;
use crate::support::broker::Broker;
use crate::support::cdc::{is_stale, warns};
use crate::support::worker::Worker;

#[tokio::test]
async fn a_postgres_source_keeps_columns_hidden_and_names_the_tables_that_leave() {
    cases!(Engine::Postgres; whole, backlog, upgraded, renamed, unreadable, takeover, partitions);
}

#[tokio::test]
async fn a_mariadb_source_keeps_columns_hidden_and_names_the_tables_that_leave() {
    cases!(Engine::Mariadb; whole, backlog, upgraded, unreadable, takeover, partitions);
}

#[tokio::test]
async fn a_postgres_source_counts_history_that_it_cannot_read_as_lost() {
    cases!(Engine::Postgres; later_rules, later_checkpoint, deleted_settings, deleted_wildcard);
}

#[tokio::test]
async fn a_source_reads_the_hidden_columns_in_a_checkpoint_of_version_0_1_5() {
    cases!(Engine::Postgres; named_tables);
}

#[tokio::test]
async fn a_mariadb_source_counts_history_that_it_cannot_read_as_lost() {
    cases!(Engine::Mariadb; deleted_settings, deleted_wildcard, later_checkpoint, later_rules);
}

#[tokio::test]
async fn a_postgres_source_keeps_the_values_hidden_whose_rule_a_rebuild_has_lost() {
    Box::pin(survives_a_rebuild(Engine::Postgres)).await;
}

#[tokio::test]
async fn a_mariadb_source_keeps_the_values_hidden_whose_rule_a_rebuild_has_lost() {
    Box::pin(survives_a_rebuild(Engine::Mariadb)).await;
}

#[tokio::test]
async fn a_publication_that_makes_updates_fail_is_reported_with_remedies_that_work() {
    cases!(Engine::Postgres; harm);
}

pub(super) fn masking(table: &str, columns: &[&str]) -> Value {
    let masks: Value = columns.iter().map(|it| (*it, "*")).collect();
    json!({ "tables": [{ "table": table, "column_masks": masks }] })
}

impl Case<'_> {
    pub(super) async fn start_with_mask(&self) -> Worker {
        self.sql("CREATE TABLE @t (id int PRIMARY KEY, v text, email text); INSERT INTO @t VALUES (1, 'a', 'classified')").await;
        let worker = self.start(&masking("@t", &["email"]));
        self.verify(&worker, 0).await;
        worker
    }

    /// Adds a masked column to `t`, fills and drops it, and then removes its rule. `settings` have the other rules.
    pub(super) async fn mask_for_a_while(&self, worker: &mut Worker, settings: &Value) {
        self.while_stopped(worker, "ALTER TABLE @t ADD ssn text")
            .await;
        let mut with_mask = settings.clone();
        with_mask["tables"][0]["column_masks"]["ssn"] = json!("*");
        worker.edit(&self.settings(&with_mask));
        self.verify(worker, 0).await;
        self.sql("UPDATE @t SET v = 'b', ssn = 'classified' WHERE id = 1; ALTER TABLE @t DROP ssn")
            .await;
        self.verify(worker, 0).await;
        self.edit(worker, settings).await;
        self.verify(worker, 0).await;
    }

    pub(super) async fn while_stopped(&self, worker: &mut Worker, statements: &str) {
        assert_eq!(worker.process.terminate().await, Some(0));
        self.sql(statements).await;
    }

    /// Leaves a checkpoint that refers to records that the broker no longer has.
    pub(super) async fn delete_attachments(&self) {
        let topic = self.state_topic();
        let last = self.broker.records(&topic).await.pop().unwrap();
        let partition_offsets = vec![(0, last.offset)];
        self.broker
            .request(Request::DeleteRecords {
                topic,
                partition_offsets,
            })
            .await;
    }

    /// Rolls back from a later worker version, which has masked a column and left this record.
    async fn roll_back(&self, key: &'static str, value: &Value) {
        self.create("t").await;
        let mut worker = self.start(&masking("@t", &[]));
        self.verify(&worker, 0).await;
        self.while_stopped(&mut worker, "ALTER TABLE @t ADD email text; UPDATE @t SET v = 'b', email = 'classified'; ALTER TABLE @t DROP email").await;
        self.store(key, value).await;
        worker.process.restart();
        self.assert_withheld(&worker).await;
    }

    async fn assert_withheld(&self, worker: &Worker) {
        self.has("t", &["b"]).await;
        self.assert_hidden(worker).await;
        worker.process.logs(&self.expand("@t lack values")).await;
    }

    pub(super) async fn assert_hidden(&self, worker: &Worker) {
        let text =
            json!(self.broker.events(self.name, 1).await).to_string() + &worker.process.log();
        assert!(!text.contains("classified"), "{text}");
    }
}

async fn survives_a_rebuild(engine: Engine) {
    let (mut broker, database) = (Broker::start().await, &Database::start(engine).await);
    let (archive, name) = (Archive::new(), "rebuilt");
    let case = Case {
        broker: &broker,
        database,
        name,
    };
    case.create("t").await;
    let mut worker = case.start(&masking("@t", &[]));
    case.verify(&worker, 0).await;
    archive.create(&broker);
    case.mask_for_a_while(&mut worker, &masking("@t", &[]))
        .await;
    worker.process.kill();

    archive.rebuild(&mut broker).await;
    let case = Case {
        broker: &broker,
        database,
        name,
    };
    worker.process.restart();
    case.assert_withheld(&worker).await;
    case.verify(&worker, 0).await;

    // The source has caught up, so after a restart it publishes a dropped column that no rule has hidden.
    case.while_stopped(&mut worker, "ALTER TABLE @t ADD note text; UPDATE @t SET v = 'c', note = 'harmless'; ALTER TABLE @t DROP note").await;
    worker.process.restart();
    case.has("t", &["c"]).await;
    let events = broker.events(name, 1).await;
    let is_published = |it: &Value| it["data"]["after"]["note"] == "harmless";
    assert!(events.iter().any(is_published));
}

async fn backlog(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    case.while_stopped(
        &mut worker,
        "UPDATE @t SET v = 'b'; ALTER TABLE @t RENAME COLUMN email TO mail; UPDATE @t SET v = 'c'",
    )
    .await;
    worker.process.restart();
    worker
        .assert_error("in", "unhealthy", "may now be in \"mail\"")
        .await;
    case.edit(&mut worker, &masking("@t", &["mail"])).await;
    case.verify(&worker, 0).await;

    case.while_stopped(
        &mut worker,
        "UPDATE @t SET v = 'd'; ALTER TABLE @t DROP mail",
    )
    .await;
    worker.process.restart();
    case.verify(&worker, 0).await;
    case.sql("ALTER TABLE @t ADD phone text; UPDATE @t SET v = 'e'")
        .await;
    case.has("t", &["e"]).await;

    // This rule never matches, and its owner removes it because the source refuses it.
    case.while_stopped(&mut worker, "ALTER TABLE @t ADD card text; UPDATE @t SET v = 'f', card = 'classified'; ALTER TABLE @t DROP card").await;
    worker.edit(&case.settings(&masking("@t", &["card"])));
    worker
        .assert_error("in", "unhealthy", "has no column \"card\": correct")
        .await;
    case.edit(&mut worker, &masking("@t", &[])).await;
    case.has("t", &["f"]).await;
    case.assert_hidden(&worker).await;
}

async fn upgraded(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    case.while_stopped(
        &mut worker,
        "UPDATE @t SET v = 'b'; ALTER TABLE @t DROP email",
    )
    .await;
    case.downgrade(&["histories"]).await;
    worker.edit(&case.settings(&masking("@t", &[])));
    case.has("t", &["b"]).await;
    case.assert_hidden(&worker).await;
}

/// Under its new name, the source repeats what the slot has kept.
async fn renamed(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    case.while_stopped(&mut worker, "UPDATE @t SET v = 'b'; ALTER TABLE @t DROP email; ALTER TABLE @t RENAME id TO key; UPDATE @t SET v = 'c'").await;
    let source = case.source(&masking("@t", &[]));
    let worker = Worker::start(case.broker, json!({ "sources": { "other": source } }));
    worker
        .process
        .logs("is copied again, because the source had no history")
        .await;
    case.has("t", &["c"]).await;
    case.assert_hidden(&worker).await;
    // Readers could not have applied a change without its key.
    let events = case.broker.events(case.name, 1).await;
    assert!(events.iter().all(|it| it["data"]["after"]["v"] != "b"));
}

/// The checkpoint refers to records that the broker no longer has.
async fn unreadable(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    case.while_stopped(
        &mut worker,
        "UPDATE @t SET v = 'b'; ALTER TABLE @t DROP email",
    )
    .await;
    case.delete_attachments().await;
    worker.edit(&case.settings(&json!({ "tables": ["@t"], "snapshot": { "mode": "never" } })));
    worker.process.logs("unreadable_t lack values").await;
    is_stale(&worker, &case.stream("t"), "checkpoint is missing").await;
    case.has("t", &["b"]).await;
    case.assert_hidden(&worker).await;
}

async fn later_rules(case: Case<'_>) {
    let rule = json!({
        "schema": case.database.schema(), "table": case.expand("@t"),
        "column_masks": { "email": "*" }, "later_setting": true,
    });
    case.roll_back("rules", &json!([rule])).await;
}

async fn later_checkpoint(case: Case<'_>) {
    case.roll_back("checkpoint", &json!({ "format": 2 })).await;
}

/// An earlier worker version has kept its rules only in the capture settings.
async fn deleted_settings(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    case.while_stopped(
        &mut worker,
        "UPDATE @t SET v = 'b'; ALTER TABLE @t DROP email",
    )
    .await;
    case.downgrade(&["histories"]).await;
    case.delete_attachments().await;
    worker.edit(&case.settings(&masking("@t", &[])));
    case.assert_withheld(&worker).await;
}

async fn deleted_wildcard(case: Case<'_>) {
    loses_history_of_wildcard(&case, |_| {}).await;
}

/// Worker version 0.1.5 has listed the hidden columns under the name of each table.
async fn named_tables(case: Case<'_>) {
    let hidden = json!({ case.stream("t"): ["email"], case.stream("u"): ["email"] });
    loses_history_of_wildcard(&case, |checkpoint| {
        checkpoint.remove("hidden_sets").unwrap();
        checkpoint.insert("hidden_columns".to_owned(), hidden);
    })
    .await;
}

/// The rule for all tables still matches the other table, so it does not show the rename.
async fn loses_history_of_wildcard(case: &Case<'_>, edit: impl FnOnce(&mut Map<String, Value>)) {
    case.sql("CREATE TABLE @t (id int PRIMARY KEY, v text, email text); INSERT INTO @t VALUES (1, 'a', 'classified'); CREATE TABLE @u (id int PRIMARY KEY, email text)").await;
    let mut worker = case.start(&masking("*", &["email"]));
    case.verify(&worker, 0).await;
    case.while_stopped(
        &mut worker,
        "ALTER TABLE @t RENAME COLUMN email TO mail; UPDATE @t SET v = 'b'",
    )
    .await;
    let checkpoints = case.broker.events(&case.state_topic(), 1).await;
    let mut checkpoint = checkpoints.last().unwrap().clone();
    edit(checkpoint.as_object_mut().unwrap());
    case.store("checkpoint", &checkpoint).await;
    case.delete_attachments().await;
    worker.process.restart();
    worker.assert_error("in", "unhealthy", "\"mail\"").await;
    case.assert_hidden(&worker).await;
    case.edit(&mut worker, &masking("*", &["mail"])).await;
    case.has("t", &["b"]).await;
    case.assert_hidden(&worker).await;
}

/// The log alone cannot tell this from dropping the hidden column.
async fn takeover(case: Case<'_>) {
    let worker = case.start_with_mask().await;
    case.sql(
        "ALTER TABLE @t DROP v; ALTER TABLE @t RENAME COLUMN email TO v; UPDATE @t SET id = 2",
    )
    .await;
    worker.assert_error("in", "failed", "\"v\"").await;
    case.assert_hidden(&worker).await;
}

async fn whole(case: Case<'_>) {
    case.create("t").await;
    case.sql("CREATE TABLE @u (id int PRIMARY KEY)").await;
    let mut worker = case.start(&json!({}));
    case.verify(&worker, 0).await;
    case.edit(&mut worker, &masking("@t", &["v"])).await;
    is_stale(&worker, &case.stream("u"), "no longer select it").await;
    case.edit(&mut worker, &json!({})).await;
    assert!(
        case.verify(&worker, 2)
            .await
            .contains("whole_u: not compared")
    );

    case.edit(&mut worker, &masking("*", &["w"])).await;
    worker
        .assert_error("in", "unhealthy", "no captured table has a column \"w\"")
        .await;
    case.edit(&mut worker, &masking("*", &["v"])).await;
    assert!(case.verify(&worker, 0).await.contains("whole_u"));
    case.sql("UPDATE @t SET v = 'classified'; ALTER TABLE @t RENAME TO @new")
        .await;
    case.has("new", &["*"]).await;
    if case.is_postgres() {
        is_stale(&worker, &case.stream("t"), "renamed").await;
    } else {
        case.has("t", &[]).await;
    }

    let mut listed = masking("@new", &["v"]);
    listed["exclude_tables"] = json!(["@t", "@u"]);
    for settings in [listed, json!({ "tables": ["@u"], "exclude_tables": [] })] {
        case.edit(&mut worker, &settings).await;
        case.verify(&worker, 0).await;
    }
    case.assert_hidden(&worker).await;
}

async fn partitions(case: Case<'_>) {
    case.create("t").await;
    case.sql("CREATE TABLE @keyless AS SELECT * FROM @t").await;
    if case.is_postgres() {
        case.sql("ALTER TABLE @keyless REPLICA IDENTITY FULL").await;
    }
    let mut worker = case.start(&json!({ "tables": ["@t", "@keyless"] }));
    case.verify(&worker, 0).await;
    case.broker
        .request(Request::CreatePartitions {
            topic: case.name.into(),
            new_partition_count: 2,
            assignments: Vec::new(),
        })
        .await;
    for _ in 0..2 {
        case.edit(&mut worker, &json!({})).await;
        case.verify(&worker, 0).await;
        assert_eq!(case.truncates("t").await, 0);
        // One for each partition.
        assert_eq!(case.truncates("keyless").await, 2);
    }
}

async fn harm(case: Case<'_>) {
    for table in ["t", "u", "w"] {
        case.create(table).await;
    }
    let mut worker = case.start(&json!({ "tables": ["@t", "@u", "@w"] }));
    case.verify(&worker, 0).await;
    case.while_stopped(&mut worker, "ALTER TABLE @t DROP CONSTRAINT @t_pkey; ALTER TABLE @u DROP CONSTRAINT @u_pkey; ALTER TABLE @w DROP CONSTRAINT @w_pkey").await;
    worker.edit(&case.settings(&json!({ "tables": ["@t"], "exclude_tables": ["@w"] })));
    let message: String = serde_json::from_str(&warns(&worker, "UpdatesRefused").await).unwrap();
    assert!(
        message.contains("of public.harm_t, public.harm_u fail"),
        "{message}"
    );
    let statements: Vec<_> = message.split('`').skip(1).step_by(2).collect();
    let [set_identity_of_t, _, _, unpublish_u] = statements[..] else {
        panic!("{message}")
    };
    case.sql(set_identity_of_t).await;
    case.sql(unpublish_u).await;
    case.sql("UPDATE @t SET v = 'b'; UPDATE @u SET v = 'b'; UPDATE @w SET v = 'b'")
        .await;
    case.has("t", &["b"]).await;
    worker.reports("in", |it| it["warnings"].is_null()).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_comparison_does_not_end_the_doubt_that_an_edit_has_caused() {
        cases!(Engine::Postgres; excluded);
    }

    async fn excluded(case: Case<'_>) {
        case.create("t").await;
        case.create("u").await;
        let mut worker = case.start(&json!({ "tables": ["@t", "@u"] }));
        case.verify(&worker, 0).await;
        let tables = json!([{ "table": "@t", "exclude_columns": ["v"] }, "@u"]);
        let settings = json!({ "tables": tables, "snapshot": { "mode": "never" }, "verify": { "interval_secs": 1 } });
        case.edit(&mut worker, &settings).await;
        is_stale(&worker, &case.stream("t"), "now hide").await;
        // The end of this later doubt shows that the source has applied a comparison of both tables.
        case.sql("ALTER TABLE @u ALTER id TYPE bigint").await;
        worker.process.logs("excluded_u is no longer stale").await;
        assert!(
            !worker
                .process
                .log()
                .contains("excluded_t is no longer stale")
        );
    }
}
