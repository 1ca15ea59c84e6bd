//! The parser of MySQL's statements and its sets of GTIDs, without the rest of the worker.

use self::binlog::charset::Charset;
use self::binlog::definition::Definition;
use self::binlog::effect::{Effect, Session};
use self::binlog::gtid::{Group, Gtid, Gtids};
use self::binlog::statement::{self, Statement};
#[path = "../../src/source/mysql/binlog/mod.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod binlog;

/// Each statement, and its effects in the schema `s`.
const STATEMENTS: &str = include_str!("../statements.txt");

const STRICT_TRANS_TABLES: u64 = 1 << 21;
const SESSION: Session<'_> = Session {
    schema: "s",
    sql_mode: STRICT_TRANS_TABLES,
    lowers_names: false,
    uses_temporary_table: false,
    has_plain_timestamps: false,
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
        Effect::ColumnsChanged { name, .. } => format!("columns of {name}"),
        Effect::Rebuilt(name) => format!("rebuilt {name}"),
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

/// As MariaDB prints it.
const DEFINITION: &str = "CREATE TABLE `t` (
  `id` int(10) unsigned NOT NULL AUTO_INCREMENT,
  `k` varchar(20) NOT NULL,
  `v` varchar(20) DEFAULT 'a, b)' COMMENT 'NOT NULL',
  `required` varchar(20) NOT NULL,
  `latin` varchar(20) CHARACTER SET latin1 COLLATE latin1_swedish_ci DEFAULT NULL,
  `bytes` varbinary(20) DEFAULT NULL,
  `fixed` binary(4) DEFAULT NULL,
  `n` decimal(10,0) NOT NULL DEFAULT -1,
  `e` enum('a','b') NOT NULL,
  `at` timestamp NULL DEFAULT NULL,
  `j` longtext CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL CHECK (json_valid(`j`)),
  PRIMARY KEY (`id`,`k`(5)),
  UNIQUE KEY `u` (`required`)
) ENGINE=InnoDB AUTO_INCREMENT=3 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci COMMENT='CHARSET=latin1'";

fn keeps_rows(definition: &Definition, clauses: &str, session: Session<'_>) -> bool {
    let sql = format!("ALTER TABLE t {clauses}");
    let Statement::Other { effects, .. } = statement::parse(&sql, session) else {
        panic!("{sql}")
    };
    effects.iter().all(|effect| match effect {
        Effect::Altered(_) => true,
        Effect::ColumnsChanged { changes, .. } => {
            changes.iter().all(|it| definition.keeps_rows(it))
        }
        _ => false,
    })
}

#[test]
fn a_change_of_a_column_that_keeps_its_values_is_proven_harmless_in_any_spelling() {
    let definition = Definition::parse(DEFINITION, true);
    for clauses in [
        "MODIFY v varchar(21)",
        "MODIFY COLUMN IF EXISTS `v` CHARACTER VARYING (300) NULL DEFAULT _utf8mb4 'a' 'b' AFTER e",
        "CHANGE COLUMN v `v` VarChar(20) CHARSET 'UTF8MB4' COMMENT 'c'",
        "MODIFY v varchar(30) COLLATE utf8mb4_general_ci, MODIFY required varchar(20), LOCK = NONE",
        "MODIFY latin varchar(30) CHARACTER SET latin1",
        "MODIFY bytes varbinary(30) DEFAULT x'00'",
        "MODIFY k varchar(30)",
        "MODIFY id INTEGER UNSIGNED AUTO_INCREMENT COMMENT 'c'",
        "MODIFY n numeric DEFAULT -1.5e+3 NULL",
        "MODIFY e enum('a', 'b') DEFAULT (concat('a', ''))",
        "MODIFY at timestamp(0) NULL DEFAULT current_timestamp() ON UPDATE current_timestamp",
        "MODIFY j json",
        "ADD COLUMN IF NOT EXISTS N int NOT NULL DEFAULT 1",
    ] {
        assert!(keeps_rows(&definition, clauses, SESSION), "{clauses}");
        let unknown = Definition::default();
        assert!(!keeps_rows(&unknown, clauses, SESSION), "{clauses}");
    }
}

#[test]
fn a_change_of_a_column_that_may_alter_a_value_or_the_key_is_not_proven_harmless() {
    let definition = Definition::parse(DEFINITION, true);
    for clauses in [
        "MODIFY v varchar(19)",
        "MODIFY v varchar(30), MODIFY required varchar(19)",
        "MODIFY v char(30)",
        "MODIFY v varbinary(300)",
        "MODIFY v varchar(30) CHARACTER SET latin1",
        "MODIFY v varchar(30) COLLATE latin1_general_ci",
        "MODIFY v varchar(30) ASCII",
        "MODIFY v nvarchar(30)",
        "MODIFY v varchar(30), DEFAULT CHARSET = latin1",
        "MODIFY latin varchar(30)",
        "MODIFY v varchar(30) NOT NULL",
        "MODIFY v varchar(30) DEFAULT 'a' NOT NULL",
        "MODIFY v varchar(30) DEFAULT 'a' PRIMARY KEY",
        "MODIFY v varchar(30) AS ('a') STORED",
        "MODIFY V varchar(30)",
        "MODIFY fixed binary(5)",
        "MODIFY n decimal(10, 1) NOT NULL",
        "MODIFY n decimal(10, 0) unsigned NOT NULL",
        "MODIFY n decimal(10, 0) NOT NULL AUTO_INCREMENT",
        "MODIFY id int NOT NULL AUTO_INCREMENT",
        "MODIFY e enum('b', 'c') NOT NULL",
        "MODIFY at timestamp",
        "MODIFY k varchar(30) NULL",
        "MODIFY k varchar(30) NOT NULL FIRST",
        "MODIFY k varchar(30) CHARACTER SET utf8mb4 NOT NULL",
        "MODIFY k varchar(30) BINARY NOT NULL",
        "ADD COLUMN IF NOT EXISTS (n int NOT NULL, other int NOT NULL)",
    ] {
        assert!(!keeps_rows(&definition, clauses, SESSION), "{clauses}");
    }

    // MySQL rewrites the text of a value that becomes JSON.
    let of_mysql = Definition::parse(DEFINITION, false);
    assert!(!keeps_rows(&of_mysql, "MODIFY j json", SESSION));
    // The unique index is then the key.
    let without_primary_key = DEFINITION.replace("PRIMARY KEY", "KEY `i`");
    let without_primary_key = Definition::parse(&without_primary_key, true);
    for (nulls, is_harmless) in [("NOT NULL", true), ("", false)] {
        let clauses = format!("MODIFY required varchar(30) {nulls}");
        let found = keeps_rows(&without_primary_key, &clauses, SESSION);
        assert_eq!(found, is_harmless, "{clauses}");
    }
    let oracle = Session {
        sql_mode: STRICT_TRANS_TABLES | 1 << 9,
        ..SESSION
    };
    assert!(!keeps_rows(&definition, "MODIFY v varchar(30)", oracle));
}

#[test]
fn a_statement_that_may_copy_the_table_is_harmless_only_in_strict_mode() {
    let definition = Definition::parse(DEFINITION, true);
    let lax = Session {
        sql_mode: 0,
        ..SESSION
    };
    for clauses in [
        "MODIFY v varchar(300)",
        "CHANGE v v varchar(20)",
        "FORCE",
        "COMMENT 'a' ENGINE = InnoDB",
        "ADD INDEX (v), ALGORITHM COPY",
        "ADD CONSTRAINT CHECK (n > 0)",
        "ADD c int PARTITION BY KEY (id)",
    ] {
        assert!(keeps_rows(&definition, clauses, SESSION), "{clauses}");
        assert!(!keeps_rows(&definition, clauses, lax), "{clauses}");
    }
    for sql in [
        "CREATE INDEX i ON t (a) ALGORITHM = COPY",
        "DROP INDEX i ON t ALGORITHM COPY",
    ] {
        let Statement::Other { effects, .. } = statement::parse(sql, lax) else {
            panic!("{sql}")
        };
        assert_eq!(describe(&effects[1]), "rebuilt s.t");
    }
    for clauses in ["ADD INDEX (v), ALGORITHM = INPLACE", "ADD engine int"] {
        assert!(keeps_rows(&definition, clauses, lax), "{clauses}");
    }
}

#[test]
fn the_phase_of_an_alter_is_found_behind_the_id_of_a_group_commit() {
    let group = |flags: u8, rest: &[u8]| {
        let event = [&[0; 12], &[flags][..], rest].concat();
        Gtid::of_mariadb(1, &event).unwrap().1
    };
    let commit_id = [0xFF; 8];
    assert!(group(3, &commit_id) == Group::Statement);
    for (phase, expected) in [
        (0, Group::Statement),
        (2, Group::UncommittedAlter),
        (4, Group::Statement),
        (8, Group::UncommittedAlter),
    ] {
        assert!(group(1, &[phase]) == expected, "{phase}");
        assert!(group(3, &[&commit_id[..], &[phase]].concat()) == expected);
        // An `XA COMMIT` has the format of its ID there.
        assert!(group(129, &[phase]) == Group::Statement);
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

#[test]
fn binary_text_is_written_in_lowercase_hexadecimal() {
    assert_eq!(Charset::Binary.decode(&[0x00, 0xab]), r"\x00ab");
    assert_eq!(Charset::Binary.decode(&[]), r"\x");
}
