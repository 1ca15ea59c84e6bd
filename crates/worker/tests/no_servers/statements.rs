//! The parser of MySQL's statements and its sets of GTIDs, without the rest of the worker.

use self::binlog::effect::{Effect, Session};
use self::binlog::gtid::{Gtid, Gtids};
use self::binlog::statement::{self, Statement};
#[path = "../../src/source/mysql/binlog/mod.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod binlog;

/// Each statement, and its effects in the schema `s`.
const STATEMENTS: &str = include_str!("../statements.txt");

const SESSION: Session<'_> = Session {
    schema: "s",
    sql_mode: 0,
    lowers_names: false,
    uses_temporary_table: false,
};

fn describe(effect: &Effect) -> String {
    match effect {
        Effect::Truncated(name) => format!("truncated {name}"),
        Effect::Created(name) => format!("created {name}"),
        Effect::Dropped { name, .. } => format!("dropped {name}"),
        Effect::SchemaDropped(schema) => format!("dropped {schema}"),
        Effect::Renamed { from, to } => format!("{from} to {to}"),
        Effect::Altered(name) => format!("altered {name}"),
        Effect::ColumnRenamed { from, to, .. } => format!("column {from} to {to}"),
        Effect::Reindexed(name) => format!("reindexed {name}"),
        Effect::Unknown => "unknown".to_owned(),
        Effect::Rewritten(name) => format!("rewritten {name}"),
        Effect::Written(name) => format!("written {name}"),
        Effect::WrittenAnywhere => "written anywhere".to_owned(),
    }
}

#[test]
fn the_parser_finds_the_effects_of_each_statement_on_tables() {
    for line in STATEMENTS.trim().lines() {
        let (sql, wanted) = line.split_once(" =>").unwrap();
        let Statement::Other { effects, .. } = statement::parse(sql, SESSION) else {
            panic!("{sql}")
        };
        assert_eq!(
            effects.iter().map(describe).collect::<Vec<_>>().join(", "),
            wanted.trim(),
            "{sql}"
        );
    }
}

#[test]
fn a_gtid_set_contains_exactly_the_added_transactions() {
    let mut random = fastrand::Rng::with_seed(rivven_test_support::seed::seed(1));
    for _ in 0..200 {
        let (mut set, numbers): (_, Vec<_>) = (
            Gtids::default(),
            (0..12).map(|_| random.u64(1..20)).collect(),
        );
        for number in &numbers {
            set.add(Gtid::Mysql {
                source: "u:tag".to_owned(),
                number: *number,
            });
        }
        assert!(Gtids::parse(&set.to_string()).unwrap() == set, "{set}");
        let first = random.u64(1..20);
        let range = Gtids::parse(&format!("u:tag:{first}-{}", first + 2)).unwrap();
        let has = |number| numbers.contains(&number);
        assert_eq!(
            set.contains(&range),
            (first..first + 3).all(has),
            "{set} {range}"
        );
        assert_eq!(
            set.overlaps(&range),
            (first..first + 3).any(has),
            "{set} {range}"
        );
    }
}
