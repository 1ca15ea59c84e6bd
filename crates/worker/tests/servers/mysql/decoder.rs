//! The decoder of the binary log, without the rest of the worker.

#[path = "../../../src/source/mysql/binlog/mod.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod binlog;

use futures::StreamExt;
use mysql_async::BinlogStreamRequest;
use mysql_async::prelude::Queryable;

use self::binlog::charset::{Charset, Charsets};
use self::binlog::definition::Definition;
use self::binlog::effect::Session;
use self::binlog::event;
use self::binlog::gtid::{Gtid, Gtids};
use self::binlog::map::{self, TableMap};
use self::binlog::rows::{self, Rows};
use self::binlog::statement::{self};
use self::binlog::{foreign_keys, values};
use super::case::{flavors, random};
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use rivven_test_support::depth;
use rivven_test_support::mutation::mutate;

/// Each statement, and its effects in the schema `s`.
const STATEMENTS: &str = include_str!("../../statements.txt");

const SESSION: Session<'_> = Session {
    schema: "s",
    sql_mode: 0,
    lowers_names: false,
    uses_temporary_table: false,
    has_plain_timestamps: false,
};

/// Decodes an event in every way that applies, and returns how many values it has.
fn decode(code: u8, data: &[u8], table: &[u8], is_mariadb: bool) -> anyhow::Result<usize> {
    let charsets = &Charsets::default();
    let _ = event::statement(code, 0, data, charsets, true);
    let _ = (
        event::prepared(data),
        Gtid::of_mariadb(1, data),
        map::table_id(data),
        map::table_name(data),
    );
    let text = String::from_utf8_lossy(data);
    let _ = (
        statement::parse(&text, SESSION),
        foreign_keys::parse(&text, "s"),
        Definition::parse(&text, is_mariadb),
        Gtids::parse(&text),
    );
    if rows::action(code).is_none() {
        return Ok(0);
    }
    let (map, mut count) = (TableMap::parse(table, is_mariadb)?, 0);
    let rows = Rows::parse(code, data, &map)?;
    for change in rows.iter().flat_map(Rows::changes) {
        for image in change?.iter().flatten() {
            for (column, bytes) in map.columns.iter().zip(image) {
                for charset in [Charset::Binary, Charset::Utf32]
                    .iter()
                    .filter(|_| bytes.is_some())
                {
                    values::text(column, charset, bytes.unwrap())?;
                    count += 1;
                }
            }
        }
    }
    Ok(count)
}

/// The type and the data of each event in the log, with the table map before it.
async fn real_events(flavor: Flavor) -> Vec<(u8, Vec<u8>, Vec<u8>)> {
    let (_turn, server) = (Broker::start().await, Mysql::start(flavor, &[]).await);
    let (compressed, switch) = match flavor {
        Flavor::Mysql => ("", ""),
        Flavor::Mariadb => (
            "COMPRESSED",
            "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10",
        ),
    };
    server
        .sql(&format!(
            "USE shop; CREATE TABLE n (a int PRIMARY KEY, b decimal(30, 12), c float, d double, e bit(9), f year, g bigint unsigned);
            CREATE TABLE t (a date, b time(2), c datetime(4), d timestamp(6) NULL, FOREIGN KEY (a) REFERENCES x (a)) ENGINE = MyISAM;
            CREATE TABLE s (a char(99), b binary(3), c text {compressed}, d enum('a', 'b'), e set('a', 'b'), f point, KEY (a));
            CREATE TABLE j (a json);
            INSERT INTO n VALUES (1, -1.5, 1, 2, 3, 2026, 4); INSERT INTO t VALUES (now(), '-1:00:00.5', now(), now());
            INSERT INTO s VALUES ('a', 'b', REPEAT('c', 200), 'b', 'a,b', point(1, 2));
            INSERT INTO j VALUES (JSON_OBJECT('a', JSON_ARRAY(1, 100000, 1e20, -19.90, now(), curtime(), 'b', NULL, JSON_OBJECT())));
            {switch}; XA START 'x'; UPDATE n SET a = 2; DELETE FROM s; XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'"
        ))
        .await;
    let mut connection = server.connect().await;
    connection
        .query_drop("SET @mariadb_slave_capability = 4")
        .await
        .unwrap();
    let request = BinlogStreamRequest::new(0).with_non_blocking();
    let mut log = connection.get_binlog_stream(request).await.unwrap();
    let (mut events, mut table) = (Vec::new(), Vec::new());
    while let Some(event) = log.next().await {
        let event = event.unwrap();
        match event.header().event_type_raw() {
            event::TABLE_MAP => table = event.data().to_vec(),
            code => events.push((code, event.data().to_vec(), table.clone())),
        }
    }
    events
}

#[tokio::test]
async fn the_decoder_does_not_panic_on_corrupt_events() {
    let mut random = random();
    for flavor in flavors(Flavor::Mysql) {
        let (mut events, is_mariadb) = (real_events(flavor).await, flavor == Flavor::Mariadb);
        let values = events
            .iter()
            .map(|(code, data, table)| decode(*code, data, table, is_mariadb).unwrap());
        assert_eq!(values.sum::<usize>(), 2 * (7 + 4 + 6 + 1 + 14 + 6));
        let rows: Vec<_> = events
            .iter()
            .filter(|event| rows::action(event.0).is_some())
            .cloned()
            .collect();
        events.extend(STATEMENTS.lines().map(|line| (0, line.into(), Vec::new())));
        events.push((0, "u:1-5:tag:7#9,0-1-2".into(), Vec::new()));
        let mut refused = 0;
        for round in 0..depth::size(10_000, 30_000, 100_000) {
            let (code, data, table) = random
                .choice(if round % 2 == 0 { &rows } else { &events })
                .unwrap();
            let code = if round % 50 == 0 {
                random.u8(..)
            } else {
                *code
            };
            let (data, table) = match random.u8(..4) {
                0 => (data.clone(), mutate(table, &mut random)),
                1 => (mutate(data, &mut random), mutate(table, &mut random)),
                _ => (mutate(data, &mut random), table.clone()),
            };
            refused += u32::from(decode(code, &data, &table, is_mariadb).is_err());
        }
        assert!(refused > 1000, "{refused}");
    }
}
