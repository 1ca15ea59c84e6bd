//! Runs a database through to the DuckDB views, which must equal its tables in values and types.

use rivven_test_support::depth;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::lake::{Check, Lake, columns, rows};
use crate::support::mysql::Mysql;
use crate::support::postgres::Postgres;
use crate::support::process::{Process, until};
use crate::support::worker::Worker;

const SCHEMA: &str = r#"
    CREATE DOMAIN year AS int CHECK (VALUE > 1900);
    CREATE TYPE rating AS ENUM ('G', 'PG-13');
    CREATE FUNCTION large(n int) RETURNS text LANGUAGE sql
        AS $$ SELECT string_agg(md5((n + i)::text), '') FROM generate_series(1, 150) i $$;
    CREATE TABLE films (
        id int PRIMARY KEY, code char(4), released year, rating rating, features text[], words tsvector,
        rate numeric(4,2), exact numeric, minutes smallint, picture bytea, story text, active boolean, obsolete int);
    CREATE FUNCTION add_film(n int) RETURNS void LANGUAGE sql AS $$
        INSERT INTO films VALUES (n, 'é', 2000 + n, 'PG-13', ARRAY['a "b", c\', NULL, 'NULL', n::text], 'x:1 y',
            n % 100 - 0.01, 1e50 + n, n, convert_to(large(-n), 'UTF8') || '\x00ff', large(n), n % 2 = 0) $$;
    CREATE TABLE payments (
        id bigint, paid timestamptz, day date, booked timestamp, clock time, token uuid, details jsonb,
        share real, ratio float8, amounts numeric(30,3)[], PRIMARY KEY (id, paid)) PARTITION BY RANGE (paid);
    CREATE TABLE payments_old PARTITION OF payments FOR VALUES FROM (MINVALUE) TO ('2020-01-01');
    CREATE TABLE payments_new PARTITION OF payments DEFAULT;
    CREATE TABLE visits (page int, note text);
    CREATE TABLE people (email text PRIMARY KEY, score int);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    ALTER TABLE people REPLICA IDENTITY FULL;
    CREATE TABLE stop ();
    SELECT add_film(generate_series(1, 20));
    INSERT INTO payments VALUES (0, 'infinity', '-infinity', '1969-12-31 23:59:59.5', '24:00');
    INSERT INTO visits SELECT n % 3, NULL FROM generate_series(1, 9) n;
    INSERT INTO people SELECT n || '@example.com', 0 FROM generate_series(0, 4) n"#;

const WRITER: &str = "
    DO $$ DECLARE n int := 21; BEGIN
        WHILE NOT EXISTS (SELECT FROM stop) LOOP
            PERFORM add_film(n);
            UPDATE films SET minutes = minutes + 1 WHERE id = n % 10 + 1;
            UPDATE films SET id = -id WHERE id = n - 1 OR id = 3 - n AND n % 2 = 0;
            DELETE FROM films WHERE id = 5 - n;
            INSERT INTO payments VALUES (n, clock_timestamp(), current_date, localtimestamp, localtime, md5(n::text)::uuid,
                jsonb_build_object('n', n), 1.0 / n, 1.0 / n, ARRAY[-1e25 + n / 7.0, NULL]);
            UPDATE payments SET paid = paid - interval '100 years' WHERE id = n - 2;
            INSERT INTO visits VALUES (n % 3, NULL), (n % 3, NULL);
            UPDATE visits SET note = 'seen' WHERE ctid = (SELECT min(ctid) FROM visits WHERE note IS NULL);
            DELETE FROM visits WHERE ctid = (SELECT max(ctid) FROM visits WHERE page = n % 2);
            UPDATE people SET score = n / 10 WHERE email = n % 5 || '@example.com';
            COMMIT;
            n := n + 1;
            -- Slows down for a slow broker, so that the backlog stays short.
            PERFORM pg_sleep(0.1 + coalesce(least(max(pg_current_wal_lsn() - write_lsn) / 2e5, 1), 1))
                FROM pg_stat_replication;
        END LOOP;
    END $$";

/// One migration runs before each kill of the worker.
const MIGRATIONS: [&str; 4] = [
    "ALTER TABLE films ADD added date; UPDATE films SET added = '2026-01-05' WHERE id = 15",
    "TRUNCATE visits",
    "ALTER TABLE films DROP obsolete, ALTER rate TYPE numeric(6,2)",
    "ALTER TABLE visits ALTER page TYPE bigint",
];

const TABLES: [(&str, &str); 4] = [
    (
        "films",
        "id INTEGER, code VARCHAR, released INTEGER, rating VARCHAR, features VARCHAR[], words VARCHAR, rate DECIMAL(6,2), \
         exact VARCHAR, minutes SMALLINT, picture BLOB, story VARCHAR, active BOOLEAN, added DATE",
    ),
    (
        "payments",
        "id BIGINT, paid TIMESTAMP WITH TIME ZONE, day DATE, booked TIMESTAMP, clock TIME, token UUID, details JSON, \
         share FLOAT, ratio DOUBLE, amounts DECIMAL(30,3)[]",
    ),
    ("visits", "page BIGINT, note VARCHAR"),
    ("people", "email VARCHAR, score INTEGER"),
];

fn split(types: &str) -> impl Iterator<Item = (&str, &str)> {
    types
        .split(", ")
        .map(|column| column.split_once(' ').unwrap())
}

/// `rows` is JSON with a text for each value, bytes in hexadecimal digits. DuckDB itself parses it.
fn equals(view: &str, types: &str, rows: &str) -> [Check; 2] {
    let value = |((_, kind), n): ((&str, &str), u32)| match kind {
        "BLOB" => format!("unhex(texts[{n}])"),
        _ if kind.ends_with("[]") => format!("texts[{n}]::JSON::VARCHAR[]::{kind}"),
        _ => format!("texts[{n}]::{kind}"),
    };
    let values: Vec<_> = split(types).zip(1..).map(value).collect();
    let (view, values, rows) = (
        format!("\"{view}\""),
        values.join(", "),
        rows.replace('\'', "''"),
    );
    let query = format!(
        "WITH shown AS MATERIALIZED (SELECT * FROM {view}),
        expected AS (SELECT {values} FROM (SELECT unnest('{rows}'::JSON::VARCHAR[][]) AS texts))
        SELECT 'wrong', left(COLUMNS(*)::VARCHAR, 40) FROM (FROM shown EXCEPT ALL FROM expected)
        UNION ALL SELECT 'missing', left(COLUMNS(*)::VARCHAR, 40) FROM (FROM expected EXCEPT ALL FROM shown)"
    );
    assert!(rows.starts_with("[["), "{view} is empty");
    [columns(&view, types), (query, json!([]))]
}

fn export(database: &Postgres, table: &str, types: &str) -> String {
    let text = |(name, kind): (&str, &str)| match kind {
        _ if name == "email" => "'***'".to_owned(),
        "BLOB" => format!("encode({name}, 'hex')"),
        _ if kind.ends_with("[]") => format!("to_json({name}::text[])::text"),
        _ => format!("CASE WHEN {name} IS NOT NULL THEN format('%s', {name}) END"),
    };
    let texts: Vec<_> = split(types).map(text).collect();
    let texts = texts.join(", ");
    database.sql(&format!(
        "SET datestyle = ISO; SELECT json_agg(ARRAY[{texts}]) FROM {table}"
    ))
}

fn has_copied(report: &Value) -> bool {
    report["status"] == "running" && report["copy"].is_null()
}

fn start(broker: &Broker, lake: &Lake, mut source: Value) -> Worker {
    source["config"]["include_types"] = json!(true);
    source["config"]["ordering"] = json!("row");
    let mut sink = lake.merging_sink("cdc.events");
    sink["config"]["flush_interval_secs"] = json!(1);
    Worker::start(
        broker,
        json!({ "sources": { "in": source }, "sinks": { "out": sink } }),
    )
}

#[tokio::test]
async fn the_views_equal_the_tables_of_postgres_after_writes_migrations_and_kills() {
    let broker = Broker::start().await;
    let (lake, database) = tokio::join!(Lake::start(), Postgres::start(SCHEMA));
    broker.create("cdc.events", 3).await;
    let people = json!({ "table": "people", "column_masks": { "email": "***" } });
    let tables = json!(["public.films", "public.payments", "public.visits", people]);
    let mut worker = start(&broker, &lake, database.source(&tables));
    let mut writer = Process::start(database.psql(WRITER), Signal::KILL);
    let kills = depth::size(MIGRATIONS.len(), 10, 20);
    for kill in 0..kills {
        worker.processed("in", 30).await;
        worker.processed("out", 1).await;
        if let Some(migration) = MIGRATIONS.get(kill) {
            database.sql(migration);
        }
        worker.process.restart();
    }
    database.sql("INSERT INTO stop DEFAULT VALUES");
    assert_eq!(writer.exit_code().await, Some(0));
    // A view learns of a migration from the next change.
    database.sql("UPDATE films SET rate = 1000 WHERE id = 1; INSERT INTO visits VALUES (1e10, '')");
    database.published().await;
    broker.drained("tables", "cdc.events").await;

    let checks = TABLES.map(|(table, types)| {
        equals(
            &format!("public.{table}"),
            types,
            &export(&database, table, types),
        )
    });
    lake.assert(checks.as_flattened()).await;
}

/// The type in MariaDB, the type in the view, and a value.
type Column = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
const MARIADB: [Column; 22] = [
    ("tinyint", "SMALLINT", "-128"),
    ("smallint unsigned", "INTEGER", "65535"),
    ("mediumint", "INTEGER", "-8388608"),
    ("int unsigned", "BIGINT", "4294967295"),
    ("bigint", "BIGINT", "-9223372036854775807"),
    ("bigint unsigned", "UBIGINT", "18446744073709551615"),
    ("decimal(38,4)", "DECIMAL(38,4)", "-1234567890123456789012345678901234.5"),
    ("decimal(65,2)", "DECIMAL(38,9)", "0.5"),
    ("float", "FLOAT", "0.1"),
    ("double", "DOUBLE", "1e-300"),
    ("date", "DATE", "'1000-01-01'"),
    ("time(6)", "VARCHAR", "'-838:59:58.000001'"),
    ("datetime(3)", "TIMESTAMP", "'9999-12-31 23:59:59.999'"),
    ("timestamp(6) NULL", "TIMESTAMP WITH TIME ZONE", "'2026-01-05 10:00:00.5'"),
    ("year", "SMALLINT", "2026"),
    ("varchar(9)", "VARCHAR", "'é😀''\"'"),
    ("text CHARACTER SET latin1", "VARCHAR", "'é'"),
    ("enum('a','b')", "VARCHAR", "'b'"),
    ("set('a','b')", "VARCHAR", "'a,b'"),
    ("binary(3)", "BLOB", "0xff"),
    ("blob", "BLOB", "0x00ff"),
    ("json", "VARCHAR", "'{\"a\": 1.10}'"),
];

#[tokio::test]
async fn the_views_equal_the_tables_of_mariadb() {
    let list = |entry: &dyn Fn(usize, &Column) -> String| {
        let entries: Vec<_> = MARIADB
            .iter()
            .enumerate()
            .map(|(n, column)| entry(n, column))
            .collect();
        entries.join(", ")
    };
    let definitions = list(&|n, (kind, ..)| format!("c{n} {kind}"));
    let values = list(&|_, (.., value)| (*value).to_owned());
    let schema = format!(
        "CREATE TABLE shop.items (id int PRIMARY KEY, {definitions});
         INSERT INTO shop.items VALUES (1, {values}), (2, {values}), (3, {values});
         CREATE TABLE shop.odd (day date, moment datetime)"
    );
    let broker = Broker::start().await;
    let (lake, database) = tokio::join!(Lake::start(), Mysql::mariadb(&schema));
    broker.create("cdc.events", 2).await;
    let worker = start(
        &broker,
        &lake,
        database.source(&json!(["shop.items", "shop.odd"])),
    );
    broker.events("cdc.events", 3).await;
    worker.reports("in", has_copied).await;
    database
        .sql(&format!(
            "INSERT INTO shop.items VALUES (4, {values}); INSERT INTO shop.items (id) VALUES (5);
             UPDATE shop.items SET id = 6, c0 = 1 WHERE id = 2; DELETE FROM shop.items WHERE id = 3;
             INSERT INTO shop.odd VALUES ('2026-00-15', '0000-00-00'), ('2026-00-15', '0000-00-00');
             UPDATE shop.odd SET moment = '1999-12-31' LIMIT 1"
        ))
        .await;
    until("the last change", async || {
        let events = broker.events("cdc.events", 0).await;
        json!(events)
            .to_string()
            .contains("1999-12-31")
            .then_some(())
    })
    .await;
    broker.drained("tables", "cdc.events").await;

    let types = list(&|n, (_, kind, _)| format!("c{n} {kind}"));
    let texts = list(&|n, (_, kind, _)| match *kind {
        "BLOB" => format!("hex(c{n})"),
        "TIMESTAMP WITH TIME ZONE" => format!("concat(c{n}, '+09')"),
        _ => format!("c{n}"),
    });
    let items = json!(
        database
            .rows(&format!("SELECT id, {texts} FROM shop.items"))
            .await
    );
    let mut checks = equals(
        "shop.items",
        &format!("id INTEGER, {types}"),
        &items.to_string(),
    )
    .to_vec();
    let odd = r#"(SELECT day, moment, _rivven_unfit['day'], _rivven_unfit['moment'] FROM "shop.odd+unfit")"#;
    let expected = json!([
        [null, "1999-12-31 00:00:00", "2026-00-15", null],
        [null, null, "2026-00-15", "0000-00-00 00:00:00"]
    ]);
    checks.push(rows(odd, expected));
    lake.assert(&checks).await;
}
