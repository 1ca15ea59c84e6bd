//! The smallest source of each database, with the smallest lake, search and `http` sinks. Each has only a login
//! and a destination, so all else is a default.

use std::cell::Cell;

use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::destinations::Destinations;
use crate::support::lake::{Readers, Rows, columns};
use crate::support::mysql::{Flavor, Mysql};
use crate::support::postgres::Postgres;
use crate::support::receiver::accept;
use crate::support::worker::Worker;

const TOPIC: &str = "cdc.events";
/// No statement deletes the orders up to this ID, so a search must always find them.
const LASTING_ORDERS: u32 = 60;
const TABLES: [(&str, &[&str]); 2] = [
    ("orders", &["id", "total", "paid"]),
    ("carts", &["id", "total"]),
];

enum Database {
    Postgres(Postgres),
    Mysql(Mysql),
}

impl Database {
    async fn postgres() -> Self {
        Self::Postgres(Postgres::start("CREATE SCHEMA shop").await)
    }

    async fn mysql(flavor: Flavor) -> Self {
        Self::Mysql(Mysql::start(flavor, &[]).await)
    }

    fn source(&self) -> Value {
        let mut source = match self {
            Self::Postgres(server) => server.source(&Value::Null),
            Self::Mysql(server) => server.source(&Value::Null),
        };
        let config = source["config"].as_object_mut().unwrap();
        config.retain(|_, value| !value.is_null());
        source
    }

    async fn sql(&self, statements: &str) {
        match self {
            Self::Postgres(server) => drop(server.sql(statements)),
            Self::Mysql(server) => server.sql(statements).await,
        }
    }

    async fn insert(&self, table: &str, ids: impl Iterator<Item = u32>) {
        let rows: Vec<_> = ids.map(|id| format!("({id}, {id})")).collect();
        let rows = rows.join(", ");
        self.sql(&format!(
            "INSERT INTO shop.{table} (id, total) VALUES {rows}"
        ))
        .await;
    }

    async fn rows(&self, table: &str, columns: &[&str]) -> Rows {
        let query = format!("SELECT {} FROM shop.{table}", columns.join(", "));
        let rows: Vec<Vec<_>> = match self {
            Self::Postgres(server) => {
                let values = |line: &str| line.split('|').map(|it| Some(it.to_owned())).collect();
                server.sql(&query).lines().map(values).collect()
            }
            Self::Mysql(server) => server.rows(&query).await,
        };
        let named = |row| columns.iter().map(ToString::to_string).zip(row).collect();
        let mut rows: Rows = rows.into_iter().map(named).collect();
        rows.sort();
        rows
    }
}

/// A table's documents. The index may have nothing but rows.
async fn searchable(destinations: &Destinations, table: &str) -> Rows {
    let rows = destinations
        .searchable()
        .await
        .remove(&format!("shop.{table}"));
    rows.unwrap_or_default()
}

async fn await_equal(destinations: &Destinations, readers: &mut Readers, table: &str, rows: &Rows) {
    let (what, stream) = (
        |destination| format!("{table} in the {destination}"),
        format!("shop.{table}"),
    );
    eventually(&what("receiver"), async || {
        destinations.received().get(&stream) == Some(rows)
    })
    .await;
    eventually(&what("index"), async || {
        searchable(destinations, table).await == *rows
    })
    .await;
    eventually(&what("lake"), async || {
        readers.view(&stream).await.as_ref() == Ok(rows)
    })
    .await;
}

async fn run(broker: Broker, database: Database, partitions: u32) {
    let destinations = Destinations::start().await;
    database
        .sql(
            "CREATE TABLE shop.orders (id int PRIMARY KEY, total int, note varchar(9));
            CREATE TABLE shop.carts (id int PRIMARY KEY, total int)",
        )
        .await;
    database.insert("orders", 1..=LASTING_ORDERS + 20).await;
    database.insert("carts", 1..=20).await;
    broker.create(TOPIC, partitions).await;
    let mut source = Worker::source(&broker, &database.source());
    broker.events(TOPIC, LASTING_ORDERS as usize + 40).await;

    // The sinks start after the snapshot.
    let mut sinks = Worker::start(&broker, json!({ "sinks": destinations.sinks(TOPIC) }));
    let mut readers = destinations.lake.readers();
    let orders = database.rows("orders", &["id", "total"]).await;
    eventually("the first rows", async || {
        searchable(&destinations, "orders").await.len() == orders.len()
    })
    .await;

    let is_done = Cell::new(false);
    let search = eventually("the end", async || {
        let found = searchable(&destinations, "orders").await;
        let ids = found
            .iter()
            .map(|row| row["id"].as_ref().unwrap().parse::<u32>().unwrap());
        assert_eq!(
            ids.filter(|id| *id <= LASTING_ORDERS).count(),
            LASTING_ORDERS as usize
        );
        is_done.get()
    });
    let change = async {
        // The receiver is down meanwhile, so its sink finds the truncates behind a backlog.
        destinations.receiver.answer(|_| (503, String::new()));
        database.insert("carts", 21..=40).await;
        database.sql("TRUNCATE shop.carts").await;
        database.insert("carts", 31..=50).await;
        database
            .sql(
                "UPDATE shop.orders SET total = total + 1 WHERE id % 3 = 0; DELETE FROM shop.orders WHERE id > 75;
                ALTER TABLE shop.orders DROP note; ALTER TABLE shop.orders ADD paid int NOT NULL DEFAULT 7",
            )
            .await;
        eventually("the migration's snapshot", async || {
            let events = broker.events(TOPIC, 0).await;
            events.iter().any(|it| it["data"]["paid"] == "7")
        })
        .await;
        source.process.kill();
        sinks.process.kill();
        database
            .sql(
                "DELETE FROM shop.orders WHERE id > 70; UPDATE shop.orders SET id = 100 WHERE id = 70;
                UPDATE shop.orders SET paid = 1 WHERE id % 5 = 0; DELETE FROM shop.carts WHERE id = 35",
            )
            .await;
        destinations.receiver.answer(accept);
        source.process.restart();
        sinks.process.restart();
        for (table, columns) in TABLES {
            let rows = database.rows(table, columns).await;
            await_equal(&destinations, &mut readers, table, &rows).await;
        }
        is_done.set(true);
    };
    tokio::join!(search, change);
    let types = columns("\"shop.orders\"", "id INTEGER, total INTEGER, paid INTEGER");
    destinations.lake.assert(&[types]).await;
    for name in ["lake", "search", "http"] {
        let report = sinks.reports(name, |it| it["status"] == "running").await;
        assert!(
            report["warnings"].is_null() && report["stale_tables"].is_null(),
            "{report}"
        );
    }
}

#[tokio::test]
async fn each_destination_equals_the_tables_of_postgres_with_six_partitions() {
    run(Broker::start().await, Database::postgres().await, 6).await;
}

#[tokio::test]
async fn each_destination_equals_the_tables_of_mariadb_with_one_partition() {
    run(
        Broker::start().await,
        Database::mysql(Flavor::Mariadb).await,
        1,
    )
    .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn each_destination_equals_the_tables_of_postgres_with_one_partition() {
        run(Broker::start().await, Database::postgres().await, 1).await;
    }

    #[tokio::test]
    async fn each_destination_equals_the_tables_of_mariadb_with_six_partitions() {
        run(
            Broker::start().await,
            Database::mysql(Flavor::Mariadb).await,
            6,
        )
        .await;
    }

    mod with_mysql {
        use super::*;

        #[tokio::test]
        async fn each_destination_equals_the_tables_of_mysql_with_one_and_six_partitions() {
            for partitions in [1, 6] {
                run(
                    Broker::start().await,
                    Database::mysql(Flavor::Mysql).await,
                    partitions,
                )
                .await;
            }
        }
    }
}
