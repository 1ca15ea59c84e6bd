//! Edits of a source's settings, tables with problems, and two sources of one table, on each database.

use rivven_protocol::{BatchRecord, Request};
use rivven_test_support::wait::eventually;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::generated::{Database, Engine, replay};
use crate::support::broker::Broker;
use crate::support::cdc::{is_stale, warns};
use crate::support::process::address;
use crate::support::relay::Service;
use crate::support::worker::Worker;

/// One source, whose topic, slot and publication have the name of the case, as its tables begin with it.
struct Case<'a> {
    broker: &'a Broker,
    database: &'a Database,
    name: &'static str,
}

impl Case<'_> {
    fn is_postgres(&self) -> bool {
        matches!(self.database, Database::Postgres(_))
    }

    /// Replaces `@` by the start of the tables' names.
    fn expand(&self, text: &str) -> String {
        text.replace('@', &format!("{}_", self.name))
    }

    fn stream(&self, table: &str) -> String {
        format!("{}.{}_{table}", self.database.schema(), self.name)
    }

    async fn sql(&self, statements: &str) {
        let statements: Vec<_> = statements.split("; ").map(|it| self.expand(it)).collect();
        self.database.execute(&statements).await;
    }

    async fn create(&self, table: &str) {
        let kind = if self.is_postgres() {
            "text"
        } else {
            "longtext"
        };
        self.sql(&format!(
            "CREATE TABLE @{table} (id int PRIMARY KEY, v {kind}); INSERT INTO @{table} VALUES (1, 'private')"
        ))
        .await;
    }

    /// `tables` stands for `include_tables` too.
    fn settings(&self, settings: &Value) -> Value {
        let text = self.expand(&settings.to_string());
        let key = if self.is_postgres() {
            "\"tables"
        } else {
            "\"include_tables"
        };
        serde_json::from_str(&text.replace("\"tables", key)).unwrap()
    }

    fn source(&self, settings: &Value) -> Value {
        let mut source = self.database.source(&json!([]));
        source["topic"] = json!(self.name);
        let config = &mut source["config"];
        if self.is_postgres() {
            (config["slot_name"], config["publication_name"]) =
                (json!(self.name), json!(self.name));
        } else {
            config["database"] = json!("shop");
        }
        for (name, value) in self.settings(settings).as_object().unwrap() {
            config[name] = value.clone();
        }
        source
    }

    fn start(&self, settings: &Value) -> Worker {
        Worker::source(self.broker, &self.source(settings))
    }

    async fn edit(&self, worker: &mut Worker, settings: &Value) {
        assert_eq!(worker.process.terminate().await, Some(0));
        worker.edit(&self.settings(settings));
    }

    /// Waits until the records in `topic` give these values of the column `v`.
    async fn has_in(&self, topic: &str, table: &str, expected: &[&str]) {
        eventually(&format!("{expected:?} in {table}"), async || {
            let rows = replay(
                &self.broker.records(topic).await,
                &self.stream(table),
                &["v"],
            );
            rows.iter()
                .map(|row| row[0].as_deref().unwrap_or("NULL"))
                .eq(expected.iter().copied())
        })
        .await;
    }

    async fn has(&self, table: &str, expected: &[&str]) {
        self.has_in(self.name, table, expected).await;
    }

    async fn truncates(&self, table: &str) -> usize {
        let events = self.broker.events(self.name, 0).await.into_iter();
        let own = events.filter(|it| it["stream"] == self.stream(table));
        own.filter(|it| it["event_type"] == "truncate").count()
    }

    async fn verify(&self, worker: &Worker, code: i32) -> String {
        let (found, text) = worker.exec(&["verify", "in"]).await;
        assert_eq!(found, code, "{text}");
        text
    }

    fn state_topic(&self) -> String {
        let identity = if self.is_postgres() {
            [self.name, "postgres", self.name].join("\0")
        } else {
            [self.name, "1001"].join("\0")
        };
        format!(
            "rivven-connect-state.in.{:08x}",
            crc32fast::hash(identity.as_bytes())
        )
    }

    /// Makes the last checkpoint one that an earlier worker could have written.
    async fn downgrade(&self, new_fields: &[&str]) {
        let topic = self.state_topic();
        let mut checkpoint = self.broker.events(&topic, 1).await.pop().unwrap();
        for field in new_fields {
            checkpoint.as_object_mut().unwrap().remove(*field).unwrap();
        }
        self.store("checkpoint", &checkpoint).await;
    }

    /// Adds a record to the checkpoint topic.
    async fn store(&self, key: &'static str, value: &Value) {
        let (key, value) = (Some(key.into()), value.to_string().into());
        let request = Request::PublishBatch {
            topic: self.state_topic(),
            partition: Some(0),
            records: vec![BatchRecord { key, value }],
            leader_epoch: None,
        };
        self.broker.request(request).await;
    }
}

macro_rules! cases {
    ($engine:expr; $($case:ident),+) => {
        let (broker, database) = (&Broker::start().await, &Database::start($engine).await);
        $(
            println!("case {}", stringify!($case));
            Box::pin($case(Case { broker, database, name: stringify!($case) })).await;
        )+
    };
}

mod expiry;
mod hidden;
mod migrations;
mod names;
mod new_sinks;
mod topics;
mod types;

#[tokio::test]
async fn a_postgres_source_follows_its_settings_and_lists_tables_with_problems() {
    cases!(Engine::Postgres; edited, problems, oversized, overlap, mistakes);
}

#[tokio::test]
async fn a_mariadb_source_follows_its_settings_and_lists_tables_with_problems() {
    cases!(Engine::Mariadb; edited, problems, oversized, overlap, mistakes);
}

#[tokio::test]
async fn a_postgres_source_adds_tables_only_to_its_own_publication() {
    cases!(Engine::Postgres; schemas, reader, pooler, binding);
}

async fn edited(case: Case<'_>) {
    let masked =
        |mask| json!({ "tables": [{ "table": "@t", "column_masks": { "v": mask } }, "@u"] });
    case.create("t").await;
    case.create("u").await;
    let mut worker = case.start(&json!({ "tables": ["@t", "@u"] }));
    case.verify(&worker, 0).await;

    // An earlier worker has not noted its settings, so only a comparison finds what it has left unmasked.
    assert_eq!(worker.process.terminate().await, Some(0));
    case.downgrade(&["recipes", "source"]).await;
    worker.edit(&case.settings(&masked("*")));
    let text = case.verify(&worker, 1).await;
    assert!(
        text.contains("different: id=\"1\"") && !text.contains("private"),
        "{text}"
    );
    assert_eq!(case.truncates("t").await, 0);

    case.edit(&mut worker, &masked("#")).await;
    case.has("t", &["#"]).await;
    case.verify(&worker, 0).await;

    let moved = json!({ "table": "@t", "topic": "moved" });
    let same = json!({ "table": "@u", "columns": ["v", "id"] });
    case.edit(&mut worker, &json!({ "tables": [moved, same] }))
        .await;
    case.has_in("moved", "t", &["private"]).await;
    case.verify(&worker, 0).await;
    case.has("t", &["#"]).await;
    assert_eq!(
        [case.truncates("t").await, case.truncates("u").await],
        [1, 0]
    );

    let hidden = json!({ "table": "@t", "topic": "moved", "exclude_columns": ["v"] });
    case.edit(
        &mut worker,
        &json!({ "tables": [hidden], "snapshot": { "mode": "never" } }),
    )
    .await;
    is_stale(
        &worker,
        &case.stream("t"),
        "old values remain in the topic moved",
    )
    .await;
    case.edit(&mut worker, &json!({ "tables": [hidden, "@u"] }))
        .await;
    is_stale(&worker, &case.stream("u"), "not selected for some time").await;
}

async fn problems(case: Case<'_>) {
    case.create("t").await;
    case.create("dropped").await;
    case.create("unfit").await;
    let unfit = json!({ "table": "@unfit", "column_masks": { "w": "*" } });
    let mut worker = case.start(&json!({ "tables": ["@t", "@dropped", "@later", unfit] }));
    let names = format!(
        "records of {}, {} are",
        case.stream("later"),
        case.stream("unfit")
    );
    worker.assert_error("in", "running", &names).await;
    let text = case.verify(&worker, 2).await;
    assert_eq!(text.matches("not compared").count(), 2, "{text}");

    assert_eq!(worker.process.terminate().await, Some(0));
    case.sql(
        "DROP TABLE @dropped; INSERT INTO @unfit VALUES (2, 'b'); INSERT INTO @t VALUES (2, 'b')",
    )
    .await;
    worker.process.restart();
    case.has("t", &["private", "b"]).await;
    is_stale(&worker, &case.stream("dropped"), "").await;
    case.has("unfit", &[]).await;

    case.create("later").await;
    case.sql("ALTER TABLE @unfit ADD w int").await;
    case.has("later", &["private"]).await;
    case.has("unfit", &["private", "b"]).await;
}

async fn oversized(case: Case<'_>) {
    // Each of these characters takes six bytes in JSON.
    let large = if case.is_postgres() {
        "repeat(chr(1), 1500000)"
    } else {
        "repeat(char(1), 1500000)"
    };
    case.create("files").await;
    case.create("t").await;
    let mut worker = case.start(&json!({ "tables": ["@files", "@t"] }));
    case.verify(&worker, 0).await;
    case.sql(&format!(
        "INSERT INTO @files VALUES (2, {large}); INSERT INTO @t VALUES (2, 'b')"
    ))
    .await;
    worker
        .assert_error("in", "failed", "set skip_failing_tables")
        .await;

    case.edit(&mut worker, &json!({ "skip_failing_tables": true }))
        .await;
    case.has("t", &["private", "b"]).await;
    is_stale(&worker, &case.stream("files"), "a change was skipped").await;
    assert_eq!(case.truncates("files").await, 0);

    assert_eq!(worker.process.terminate().await, Some(0));
    worker.exec(&["copy", "in", &case.stream("files")]).await;
    worker.process.restart();
    is_stale(&worker, &case.stream("files"), "its copy has failed").await;
    case.sql("INSERT INTO @t VALUES (3, 'c')").await;
    case.has("t", &["private", "b", "c"]).await;
    assert_eq!(case.truncates("files").await, 1);

    let without = json!({ "table": "@files", "exclude_columns": ["v"] });
    case.edit(&mut worker, &json!({ "tables": [without, "@t"] }))
        .await;
    case.has("files", &["NULL", "NULL"]).await;
    worker
        .reports("in", |it| it["stale_tables"].is_null())
        .await;
}

/// Another address counts as another database, so one server can stand for two.
async fn overlap(case: Case<'_>) {
    case.create("t").await;
    let first = case.start(&json!({ "tables": ["@t"] }));
    case.verify(&first, 0).await;
    let own = if case.is_postgres() {
        "slot_name"
    } else {
        "server_id"
    };
    let value = if case.is_postgres() {
        json!("second")
    } else {
        json!(7)
    };
    let mut source = case.source(&json!({ "tables": ["@t"], own: value }));
    let _address = Service::start(case.database.address(), &mut source["config"]).await;
    let second = Worker::source(case.broker, &source);
    let held = format!(
        "{} in the topic overlap come from another database",
        case.stream("t")
    );
    second.assert_error("in", "unhealthy", &held).await;
    assert_eq!(case.truncates("t").await, 0);

    assert_eq!(second.exec(&["start-over", "in"]).await.0, 0);
    case.verify(&second, 0).await;
    assert_eq!(case.truncates("t").await, 1);
    assert!(warns(&first, "TablesOverlap").await.contains(&held));
    assert!(second.reports("in", |_| true).await["warnings"].is_null());

    // The user does what the warning says, without a restart of this worker.
    drop(second);
    assert_eq!(first.exec(&["copy", "in", &case.stream("t")]).await.0, 0);
    first.reports("in", |it| it["warnings"].is_null()).await;
}

async fn mistakes(case: Case<'_>) {
    let mut source = case.source(&json!({}));
    let password = &mut source["config"]["password"];
    *password = json!(format!("{}\n", password.as_str().unwrap()));
    Worker::source(case.broker, &source)
        .assert_error("in", "unhealthy", "the password ends with a line break")
        .await;

    case.create("t").await;
    case.sql("CREATE VIEW @view AS SELECT 1 AS n").await;
    let mut source = case.source(&json!({ "tables": ["@t", "@view"], "port": null }));
    source["config"]["host"] = json!(case.database.address());
    let worker = Worker::source(case.broker, &source);
    case.has("t", &["private"]).await;
    is_stale(&worker, &case.stream("view"), "is a view").await;
}

async fn schemas(case: Case<'_>) {
    for table in ["t", "u", "secrets"] {
        case.create(table).await;
    }
    case.sql("CREATE TABLE @a (n int); CREATE TABLE @b (n int)")
        .await;
    let mut worker = case.start(&json!({ "tables": ["@t"] }));
    case.verify(&worker, 0).await;
    let all = json!({ "tables": [], "schemas": ["public"], "exclude_tables": ["@secrets"] });
    case.edit(&mut worker, &all).await;
    case.has("u", &["private"]).await;
    for table in ["a", "b"] {
        is_stale(&worker, &case.stream(table), "has no primary key").await;
    }
    case.sql("UPDATE @a SET n = 1; DROP TABLE @a, @b; ALTER TABLE @secrets RENAME TO @backup")
        .await;
    is_stale(
        &worker,
        &case.stream("backup"),
        "an excluded table was renamed",
    )
    .await;

    // This is also what the publication of an earlier worker's `tables` looks like.
    case.sql("INSERT INTO @backup VALUES (2, 'b'); COMMENT ON PUBLICATION schemas IS NULL")
        .await;
    case.create("new").await;
    is_stale(&worker, &case.stream("new"), "COMMENT ON PUBLICATION").await;
    let text = case.verify(&worker, 1).await;
    assert!(text.contains("schemas_new: not compared"), "{text}");
    case.has("new", &[]).await;
    case.has("backup", &[]).await;
    assert_eq!(case.truncates("t").await, 0);

    drop(worker);
    let misspelled = json!({ "slot_name": "other", "exclude_tables": ["@Backup"] });
    case.start(&misspelled)
        .assert_error("in", "unhealthy", "no table has exactly that name")
        .await;
}

async fn reader(case: Case<'_>) {
    let names: Vec<_> = (0..30)
        .map(|it| format!("@with_a_rather_long_name_{it}"))
        .collect();
    let create: Vec<_> = names
        .iter()
        .map(|it| format!("CREATE TABLE {it} (id int PRIMARY KEY)"))
        .collect();
    case.sql(&(create.join("; ") + "; CREATE ROLE guest LOGIN REPLICATION PASSWORD 'made-up'"))
        .await;
    let worker = case.start(&json!({ "tables": names, "user": "guest", "password": "made-up" }));
    worker
        .assert_error("in", "unhealthy", "permission denied")
        .await;
    let log = worker.process.log();
    case.sql(log.split('`').nth(1).unwrap()).await;
    worker
        .reports("in", |it| it["copy"]["tables_left"] == 30)
        .await;
}

/// Some poolers give an ordinary session to a client that asks for replication.
async fn pooler(case: Case<'_>) {
    let (own, server) = (address(), case.database.address());
    let listener = TcpListener::bind(own).await.unwrap();
    let relay = move |mut client: TcpStream| async move {
        let mut startup = vec![0; client.read_u32().await? as usize - 4];
        client.read_exact(&mut startup).await?;
        let startup = String::from_utf8_lossy(&startup).replace("replication\0database\0", "");
        let mut server = TcpStream::connect(server).await?;
        server
            .write_u32(u32::try_from(startup.len()).unwrap() + 4)
            .await?;
        server.write_all(startup.as_bytes()).await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client));
        }
    });
    case.create("t").await;
    let settings = json!({ "tables": ["@t"], "host": own.ip(), "port": own.port(), "tls": { "mode": "disable" } });
    case.start(&settings)
        .assert_error("in", "unhealthy", "does not pass a pooler")
        .await;
}

async fn binding(case: Case<'_>) {
    case.create("t").await;
    let url = |query: &str| json!({ "tables": ["@t"], "tls": null, "host": format!("postgres://{}?{query}", case.database.address()) });
    for (query, error) in [
        ("sslmode=disable&channel_binding=require", "has no TLS"),
        ("sslrootcert=system", "TLS handshake"),
    ] {
        case.start(&url(query))
            .assert_error("in", "unhealthy", error)
            .await;
    }
    let _worker = case.start(&url("sslmode=require&channel_binding=require"));
    case.has("t", &["private"]).await;
}
