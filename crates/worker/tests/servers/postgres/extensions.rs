//! The real `pg_repack` and `pg_partman` beside a source that has only a login and a mask.

mod long {
    mod with_postgres_extensions {
        use std::process::Stdio;

        use serde_json::json;

        use crate::support::broker::Broker;
        use crate::support::cdc::{Cdc, is_stale};
        use crate::support::certificate::Certificate;
        use crate::support::postgres::{Postgres, programs_of_debian};

        /// Only Debian's server has the extensions.
        async fn start(schema: &str) -> Cdc {
            let database = Postgres::start_with(programs_of_debian(), Certificate::new(), schema);
            let (broker, database) = tokio::join!(Broker::start(), database);
            Cdc { broker, database }
        }

        #[tokio::test]
        async fn pg_repack_reveals_no_masked_value() {
            let cdc = start(
                "CREATE EXTENSION pg_repack; CREATE TABLE t (id int PRIMARY KEY, email text, n int);
                INSERT INTO t VALUES (1, 'classified', 0)",
            )
            .await;
            let tables = json!([{ "table": "*", "column_masks": { "email": "***" } }]);
            let _worker = cdc.worker(&tables, &json!({}));
            let masked = "SELECT id, '***' AS email, n FROM t";
            cdc.converges_to("t", masked).await;

            // pg_repack waits for older transactions before it swaps the tables, so its log stays until this one ends.
            let database = &cdc.database;
            let sleeper = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
            let mut older = database.psql("SELECT pg_sleep(120)");
            let mut older = older.stderr(Stdio::null()).spawn().unwrap();
            database.wait_for(&format!("true {sleeper}")).await;
            let mut repack = database.client("pg_repack");
            let mut repack = repack.args(["--table=t", "postgres"]).spawn().unwrap();
            let tables = "FROM pg_tables WHERE schemaname = 'repack'";
            database.wait_for(&format!("count(*) = 2 {tables}")).await;
            let own_tables = database.sql(&format!("SELECT tablename {tables}"));
            for marker in ["first", "second"] {
                database.sql("UPDATE t SET n = n + 1");
                cdc.catches_up(marker).await;
            }
            database.sql(&format!("SELECT pg_cancel_backend(pid) {sleeper}"));
            older.wait().unwrap();
            assert!(repack.wait().unwrap().success());

            database.sql("UPDATE t SET n = n + 1");
            cdc.converges_to("t", masked).await;
            for table in own_tables.lines().chain(["t"]) {
                let records = json!(cdc.events(table).await).to_string();
                assert!(!records.contains("classified"), "{records}");
            }
        }

        #[tokio::test]
        async fn the_tables_of_pg_partman_take_deletes() {
            let cdc = start(
                "CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman;
                CREATE TABLE keyed (id int PRIMARY KEY) PARTITION BY RANGE (id);
                CREATE TABLE keyless (id int NOT NULL) PARTITION BY RANGE (id);
                ALTER TABLE keyless REPLICA IDENTITY FULL",
            )
            .await;
            let worker = cdc.worker(&json!([]), &json!({}));
            cdc.catches_up("first").await;
            let database = &cdc.database;
            let version = "SELECT extversion FROM pg_extension WHERE extname = 'pg_partman'";
            let kind = if database.sql(version).starts_with('4') {
                "native"
            } else {
                "range"
            };
            for table in ["keyed", "keyless"] {
                database.sql(&format!(
                    "SELECT partman.create_parent('public.{table}', 'id', p_type := '{kind}', p_interval := '10');
                    INSERT INTO {table} VALUES (1), (45)"
                ));
                database.sql(&format!(
                    "SELECT partman.run_maintenance('public.{table}');
                    INSERT INTO {table} VALUES (55), (56); DELETE FROM {table} WHERE id IN (1, 55)"
                ));
            }
            cdc.catches_up("second").await;
            cdc.converges("keyed").await;
            is_stale(&worker, "public.keyless", "in its new partitions").await;
            assert!(!cdc.is_published("part_config"));
        }
    }
}
