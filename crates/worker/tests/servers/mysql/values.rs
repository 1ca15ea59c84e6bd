//! Checks that a copy and the binary log give the same text for each value.

use rivven_test_support::depth;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use super::case::{Case, TABLE, cases, numbers};
use crate::support::broker::Broker;
use crate::support::certificate::Certificate;
use crate::support::mysql::{Flavor, Mysql};
use crate::support::worker::Worker;

/// Each line has a column definition, an SQL literal, the expected text and the expected type.
const COMMON: &str = r"
year | 2155 | 2155 | int16
year | '0000' | 0 | int16
bit(10) | 513 | \x0201 | bytes
tinyint | -128 | -128 | int16
smallint unsigned | 65535 | 65535 | int32
mediumint | -5 | -5 | int32
int unsigned | 4294967295 | 4294967295 | int64
bigint | -9223372036854775808 | -9223372036854775808 | int64
bigint unsigned | 18446744073709551615 | 18446744073709551615 | uint64
decimal(30,4) | -12345678901234567890.05 | -12345678901234567890.0500 | decimal(30,4)
decimal(65,30) | 1000000000.000000001 | 1000000000.000000001000000000000000000000 | numeric
decimal(9,9) | -0.5 | -0.500000000 | decimal(9,9)
decimal(6,2) zerofill | 0.5 | 0.50 | decimal(6,2)
decimal(18) | 0 | 0 | decimal(18,0)
float | 0.1234567 | 0.1234567 | float32
double | -2.5e-3 | -0.0025 | float64
point | point(0, 0) | \x00000000010100000000000000000000000000000000000000 | bytes
varchar(9) CHARSET latin1 | 'ä€' | ä€ | text
varchar(9) CHARSET latin2 | 'łódź' | łódź | text
varchar(9) CHARSET cp1251 | 'да' | да | text
char(9) CHARSET utf16 | '😀a' | 😀a | text
text CHARSET utf32 | '😀' | 😀 | text
varchar(9) CHARSET gbk | x'd6d061a2e3' | 中a? | text
varchar(9) CHARSET sjis | '日本ｱa〜−¢' | 日本ｱa〜−¢ | text
varchar(9) CHARSET big5 | 'ランチa漢堡' | ランチa漢堡 | text
varchar(9) CHARSET ujis | '日本ｱa〜丂' | 日本ｱa〜丂 | text
varchar(9) CHARSET gb2312 | '中文a・―' | 中文a・― | text
varchar(9) CHARSET euckr | x'c7d161a2e8' | 한a? | text
varchar(9) CHARSET cp932 | x'93fa61b18540' | 日aｱ? | text
text | '日本' | 日本 | text
char(100) | 'a' | a | text
varchar(300) | 'b' | b | text
binary(3) | 0xff | \xff0000 | bytes
blob | 'a' | \x61 | bytes
enum('a', 'ö') | 'ö' | ö | text
enum('a', 'ö') CHARSET latin2 | 'ö' | ö | text
enum('a', 'b') CHARSET binary | 'b' | \x62 | bytes
set('a', 'b', 'c') | 5 | a,c | text
date | '2023-00-15' | 2023-00-15 | date
time | '-838:59:59' | -838:59:59 | text
time(1) | '-00:00:00.1' | -00:00:00.100000 | text
time(2) | '-01:02:03.45' | -01:02:03.450000 | text
time(3) | '-100:00:01.5' | -100:00:01.500000 | text
time(6) | '-16:08:04.010123' | -16:08:04.010123 | text
datetime | '9999-12-31 23:59:59' | 9999-12-31 23:59:59 | timestamp
datetime(2) | '2026-01-05 10:00:00.25' | 2026-01-05 10:00:00.250000 | timestamp
datetime(6) | 0 | 0000-00-00 00:00:00 | timestamp
timestamp NULL | 0 | 0000-00-00 00:00:00 | timestamptz
timestamp(3) NULL | '2026-01-05 10:00:00.25' | 2026-01-05 01:00:00.250000 | timestamptz
int INVISIBLE | 7 | 7 | int32";
const MYSQL: &str = r#"
json | '{"b": 1, "aa": [1, 2]}' | {"b": 1, "aa": [1, 2]} | json"#;
const MARIADB: &str = r"
json | '[1]' | [1] | text
uuid | '123e4567-e89b-12d3-a456-426655440000' | \x123e4567e89b12d3a456426655440000 | bytes
inet6 | '::1' | \x00000000000000000000000000000001 | bytes
varchar(500) COMPRESSED | 'short' | short | text
text COMPRESSED | concat(repeat('long', 30), '!') | longlonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglonglong! | text";

const DOCUMENTS: [&str; 9] = [
    "JSON_SET('{}', '$.price', 19.90, '$.debt', -0.05, '$.whole', CAST(7 AS DECIMAL))",
    "JSON_OBJECT('at', TIMESTAMP '2026-01-05 10:00:00', 'on', DATE '2026-01-05', 'for', TIME '-100:00:01.5')",
    "JSON_ARRAY(0x00ff, b'101', CAST(REPEAT('x', 57) AS BINARY), CAST(REPEAT('x', 200) AS BINARY))",
    "'[0.0, -0.0, 1.0, 0.1, 1e14, 1e15, 1.5e15, 1234567890123456.5, 1e300, 1e-7, 1e-15, 1e-16, -1.25e-20]'",
    "'[-32768, 65535, -2147483648, 4294967295, -9223372036854775808, 18446744073709551615]'",
    r#"'{"": {}, "a\\"b": [], "ü": [true, false, null], "escapes": "\\n\\t\\u0001\\u007f\\\\/😀"}'"#,
    "JSON_OBJECT('large', REPEAT('x', 70000), 'inline', 100000, 'list', JSON_ARRAY(1, JSON_OBJECT('a', 2)))",
    "'null'",
    "'\"text\"'",
];

#[tokio::test]
async fn mariadb_values_are_the_same_from_a_copy_and_from_the_binlog() {
    let (broker, server) = (
        Broker::start().await,
        Mysql::start(Flavor::Mariadb, &[]).await,
    );
    cases!(&broker, &server; types, versioned_tables, hash_of_masked_value, unsupported_column, limits_for_clients);
    if depth::is_long() {
        cases!(&broker, &server; large_row_elsewhere, two_sources, verify_ca);
    }
}

async fn types(mut case: Case<'_>) {
    let list = [COMMON, if case.is_mysql() { MYSQL } else { MARIADB }].concat();
    let (mut columns, mut names, mut literals) = (Vec::new(), Vec::new(), Vec::new());
    let mut row = json!({ "id": "1", "email": "*", "nothing": null });
    let mut types = vec![json!(["id", "int32"])];
    for (index, line) in list.trim().lines().enumerate() {
        let [definition, literal, text, kind] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let name = format!("c{index}");
        columns.push(format!("{name} {definition}"));
        literals.push(literal);
        row[&name] = json!(text);
        types.push(json!([name, kind]));
        names.push(name);
    }
    types.extend([json!(["email", "text"]), json!(["nothing", "int32"])]);
    case.config["include_tables"] =
        json!([{ "table": "a`b", "exclude_columns": ["card"], "column_masks": { "email": "*" } }]);
    case.sql(&format!(
        "SET sql_mode = ''; CREATE TABLE `a``b` (id int PRIMARY KEY, {}, email int, card text, nothing int);
        CREATE TABLE other (id int); INSERT INTO `a``b` (id, {}, email, card) VALUES (1, {}, 4711, 'private')",
        columns.join(", "),
        names.join(", "),
        literals.join(", ")
    ))
    .await;
    let worker = case.start();
    case.idle(&worker).await;
    case.sql(
        "SET sql_mode = ''; INSERT INTO other VALUES (1); UPDATE `a``b` SET email = 4712; DELETE FROM `a``b`;
        TRUNCATE other; /* why */ truncate table types . `a``b`",
    )
    .await;
    case.idle(&worker).await;
    let events = case.sorted("a`b").await;
    assert_eq!(case.history("a`b").await, "Iudt");
    for found in [
        &events[0]["data"],
        &events[1]["data"]["before"],
        &events[1]["data"]["after"],
        &events[2]["data"],
    ] {
        for (name, text) in row.as_object().unwrap() {
            assert_eq!(found[name], *text, "{name} of {columns:?}");
        }
        assert_eq!(*found, row);
    }
    for event in &events[..3] {
        assert_eq!(event["metadata"]["columns"], json!(types));
        assert_eq!(event["key"], r#"["types.a`b",["1"]]"#);
    }
    assert_eq!(case.history("other").await, "");

    case.sql("ALTER TABLE `a``b` RENAME COLUMN Email TO mail, ADD email int; INSERT INTO `a``b` (id, mail) VALUES (2, 4711)").await;
    worker
        .assert_error("in", "failed", "was renamed to \"mail\"")
        .await;
    assert_eq!(case.history("a`b").await, "Iudt");
}

async fn json_has_the_text_of_the_server(case: Case<'_>) {
    let insert = |first: usize| {
        let row = |(index, document)| format!("({}, {document})", first + index);
        let rows: Vec<_> = DOCUMENTS.iter().enumerate().map(row).collect();
        format!("INSERT INTO t VALUES {}", rows.join(", "))
    };
    let worker = case
        .capture(&format!(
            "CREATE TABLE t (id int PRIMARY KEY, j json); {}",
            insert(0)
        ))
        .await;
    case.sql(&insert(100)).await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await, "I".repeat(9) + &"i".repeat(9));
}

/// The server has not cached the password yet, so it must be sent with the server's RSA key.
async fn first_login_without_tls(mut case: Case<'_>) {
    case.config["user"] = json!("fresh");
    case.config["tls"] = json!({ "mode": "disable" });
    let user = "CREATE USER fresh IDENTIFIED WITH caching_sha2_password BY 'hunter22';
        GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO fresh";
    let worker = case.capture(&format!("{TABLE} {user}")).await;
    assert_eq!(case.assert_equal(&worker, "t").await["errors_count"], 0);
}

async fn hidden_key(case: Case<'_>) {
    let show = "SET GLOBAL show_gipk_in_create_table_and_information_schema";
    let create = "SET sql_generate_invisible_primary_key = ON; CREATE TABLE t (id int); INSERT INTO t VALUES (1)";
    let worker = case.capture(&format!("{show} = OFF; {create}")).await;
    case.sql(&format!("UPDATE t SET id = 2; {show} = ON")).await;
    case.idle(&worker).await;
    let keys: Vec<_> = case
        .sorted("t")
        .await
        .iter()
        .map(|event| event["key"].clone())
        .collect();
    assert_eq!(keys, [r#"["hidden_key.t",["1"]]"#; 2]);
}

async fn large_row_elsewhere(mut case: Case<'_>) {
    case.config["include_tables"] = json!([{ "table": "t", "exclude_columns": ["content"] }]);
    let worker = case
        .capture("SET GLOBAL max_allowed_packet = 67108864; CREATE TABLE t (id int PRIMARY KEY, content longblob); CREATE TABLE files LIKE t")
        .await;
    case.sql(
        "INSERT INTO files VALUES (1, REPEAT('x', 17000000)); INSERT INTO t SELECT * FROM files",
    )
    .await;
    assert_eq!(case.idle(&worker).await["errors_count"], 0);
    assert_eq!(case.sorted("t").await[1]["data"], json!({ "id": "1" }));
}

async fn limits_for_clients(case: Case<'_>) {
    let time = if case.is_mysql() {
        ("max_execution_time", "1")
    } else {
        ("max_statement_time", "0.001")
    };
    let limits = [
        time,
        ("sql_select_limit", "1"),
        ("max_join_size", "2"),
        ("wait_timeout", "1"),
        ("autocommit", "0"),
    ];
    case.sql(&format!("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT n, REPEAT('x', 4000) FROM {}", numbers(300))).await;
    let mut admin = case.session("DO 1").await;
    let mut set = async |value: fn(&'static str) -> &'static str| {
        let list = limits.map(|(name, limit)| format!("GLOBAL {name} = {}", value(limit)));
        mysql_async::prelude::Queryable::query_drop(&mut admin, format!("SET {}", list.join(", ")))
            .await
            .unwrap();
    };
    case.sql("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = 1")
        .await;
    set(|limit| limit).await;
    let worker = case.start();
    let is_copied = |report: &Value| report["events_processed"] == 300 && report["copy"].is_null();
    worker.reports("in", is_copied).await;
    set(|_| "DEFAULT").await;
    case.sql("SET GLOBAL general_log = 0").await;
    // The time limit interrupts a short query only on a busy machine, so check the order of queries.
    let first = "SELECT LEFT(argument, 9) FROM mysql.general_log
        WHERE command_type = 'Query' AND argument NOT LIKE '%SET GLOBAL%' LIMIT 1";
    let first = case.server.rows(first).await.remove(0).remove(0);
    assert_eq!(
        first.as_deref(),
        Some("SET NAMES"),
        "the worker must lift the limits first"
    );
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await, "I".repeat(300));
}

async fn two_sources(case: Case<'_>) {
    case.sql(TABLE).await;
    let mut other = case.source();
    other["topic"] = json!("second_source");
    let worker = Worker::start(
        case.broker,
        json!({ "sources": { "in": case.source(), "other": other } }),
    );
    for count in 1..=3 {
        for name in ["in", "other"] {
            let report = worker
                .reports(name, |report| {
                    report["events_processed"].as_u64() >= Some(count)
                })
                .await;
            assert_eq!(report["errors_count"], 0, "{report}");
        }
        case.sql(&format!("UPDATE t SET v = {count}")).await;
    }
}

async fn verify_ca(mut case: Case<'_>) {
    // Another address of the server, which its certificate does not have.
    let (listener, server) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        case.server.address,
    );
    case.config["host"] = json!("127.0.0.1");
    case.config["port"] = json!(listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?)
                    .await
            });
        }
    });
    case.sql(TABLE).await;
    case.start()
        .assert_error("in", "unhealthy", "not valid for name")
        .await;
    case.config["tls"] = case.source()["config"]["tls"].clone();
    case.config["tls"]["mode"] = json!("verify-ca");
    case.assert_equal(&case.start(), "t").await;
    case.config["tls"]["ca_cert"] = json!(Certificate::new().pem());
    case.start()
        .assert_error("in", "unhealthy", "invalid peer certificate")
        .await;
}

async fn versioned_tables(case: Case<'_>) {
    let worker = case
        .capture(
            "CREATE TABLE t (id int PRIMARY KEY, v int) WITH SYSTEM VERSIONING; INSERT INTO t VALUES (1, 0), (2, 0), (3, 0);
            CREATE TABLE own (id int PRIMARY KEY, v int, since timestamp(6) AS ROW START INVISIBLE,
                till timestamp(6) AS ROW END INVISIBLE, PERIOD FOR SYSTEM_TIME (since, till)) WITH SYSTEM VERSIONING;
            INSERT INTO own VALUES (1, 0), (2, 0); DELETE FROM t WHERE id = 3; CREATE SEQUENCE s NOCACHE",
        )
        .await;
    case.sql(
        "DELETE FROM t WHERE id = 2; UPDATE t SET v = 1; INSERT INTO t VALUES (2, 2); DELETE HISTORY FROM t;
        DELETE FROM own WHERE id = 2; UPDATE own SET v = 1; DO NEXTVAL(s); CREATE SEQUENCE later; DO NEXTVAL(later)",
    )
    .await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await, "IIdui");
    assert_eq!(case.history("own").await, "IIdu");
    let events = case.sorted("own").await;
    assert_eq!(events[0]["key"], events[3]["key"]);
    assert_eq!(case.history("s").await + &case.history("later").await, "");
}

async fn hash_of_masked_value(mut case: Case<'_>) {
    case.config["include_tables"] = json!([{ "table": "t", "column_masks": { "email": "***" } }]);
    let worker = case
        .capture("CREATE TABLE t (id int PRIMARY KEY, email text UNIQUE)")
        .await;
    case.sql("INSERT INTO t VALUES (2, 'b@example.org')").await;
    case.idle(&worker).await;
    assert_eq!(
        case.sorted("t").await[1]["data"],
        json!({ "id": "2", "email": "***" })
    );
}

async fn unsupported_column(mut case: Case<'_>) {
    case.sql(
        "SET GLOBAL mysql56_temporal_format = OFF; CREATE TABLE t (id int PRIMARY KEY, old datetime);
        SET GLOBAL mysql56_temporal_format = ON; INSERT INTO t VALUES (1, now())",
    )
    .await;
    case.start()
        .assert_error(
            "in",
            "unhealthy",
            "the column old of unsupported_column.t has the time format",
        )
        .await;
    assert_eq!(case.history("t").await, "");
    case.config["include_tables"] = json!([{ "table": "t", "exclude_columns": ["old"] }]);
    let worker = case.capture("").await;
    case.sql("INSERT INTO t VALUES (2, now())").await;
    case.idle(&worker).await;
    assert_eq!(case.history("t").await, "Ii");
}

mod with_mysql {
    use super::*;

    #[tokio::test]
    async fn mysql_values_are_the_same_from_a_copy_and_from_the_binlog() {
        let (broker, server) = (
            Broker::start().await,
            Mysql::start(Flavor::Mysql, &[]).await,
        );
        cases!(&broker, &server; types, json_has_the_text_of_the_server, hidden_key, large_row_elsewhere, limits_for_clients, two_sources, verify_ca, first_login_without_tls);
    }
}
