//! Random tables, and the statements that write their rows.

use fastrand::Rng;

/// The value of every hidden column.
pub(crate) const HIDDEN: &str = "classified";
/// The IDs of rows are below this.
const IDS: u32 = 450;
/// Partitions are ranges of this many IDs. The last has no end.
pub(crate) const PARTITION_IDS: u32 = 150;
pub(crate) const PARTITIONS: u32 = 3;
const COLUMN_NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Engine {
    Postgres,
    Mysql,
    Mariadb,
}

/// A type of SQL, and some literals. In those of a key, `#` stands for the row's ID.
pub(crate) type Type = (&'static str, &'static [&'static str]);

#[rustfmt::skip]
const POSTGRES_KEYS: &[Type] = &[
    ("bigint", &["(#) * 1000000007::bigint - 99999999999"]),
    ("text", &[r"(ARRAY['a', 'B', 'ä''', ' \'])[(#) % 4 + 1] || (#)"]),
    ("uuid", &["md5((#)::text)::uuid"]),
    ("numeric(10,2)", &["(#) / 4.0 - 20"]),
    ("timestamptz", &["'2026-01-05 10:00+02'::timestamptz + (#) * interval '1.5 s'"]),
    ("bytea", &["decode(md5((#)::text), 'hex')"]),
];
#[rustfmt::skip]
const MYSQL_KEYS: &[Type] = &[
    ("bigint unsigned", &["18446744073709551615 - (#)"]),
    ("varchar(20)", &[r"CONCAT(ELT((#) % 4 + 1, 'a', 'B', 'ä''', ' \\'), #)"]),
    ("varchar(20) CHARACTER SET latin1", &["CONCAT(ELT((#) % 3 + 1, 'a', 'B', 'ä'), #)"]),
    ("decimal(30,2)", &["1000000000000000000000 + (#) / 4"]),
    ("datetime", &["'2026-01-05 10:00:00' + INTERVAL (#) MINUTE"]),
    ("varbinary(16)", &["UNHEX(MD5(#))"]),
];
#[rustfmt::skip]
const POSTGRES_VALUES: &[Type] = &[
    ("int", &["0", "-7", "2147483647"]),
    ("text", &["''", "'日本 \"q\"'", r"E'a\nb\\'"]),
    ("numeric(12,3)", &["0.5", "-19.9", "'NaN'"]),
    ("boolean", &["true", "false"]),
    ("float8", &["0.1", "1e300", "'-Infinity'"]),
    ("timestamptz", &["'2026-01-05 10:00:00.25+09'", "'infinity'"]),
    ("jsonb", &[r#"'{"b": 1.10, "a": [null]}'"#, "'null'"]),
    ("text[]", &["'{}'", r#"'{a,"b c",NULL}'"#]),
    ("bytea", &[r"'\x00ff'", "''"]),
];
#[rustfmt::skip]
const MYSQL_VALUES: &[Type] = &[
    ("mediumint", &["0", "-7", "8388607"]),
    ("varchar(40)", &["''", "'日本 \"q\"'", r"'a\nb\\'"]),
    ("decimal(12,3)", &["0.5", "-19.9"]),
    ("double", &["0.1", "-2.5"]),
    ("date", &["'2026-01-05'", "'1000-01-01'"]),
    ("datetime", &["'2026-01-05 10:00:00'"]),
    ("enum('x', 'ö')", &["'x'", "'ö'"]),
    ("json", &["JSON_OBJECT('bb', 1.10, 'c', JSON_ARRAY(NULL))", "JSON_ARRAY()"]),
    ("varbinary(9)", &["x'00ff'", "''"]),
];

pub(crate) fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.usize(..items.len())]
}

/// Each has the columns `id`, `k`, which follows from it, `big` and `secret`.
#[derive(Clone)]
pub(crate) struct Table {
    pub(crate) engine: Engine,
    pub(crate) name: String,
    /// The start of the names of its partitions, if it has any.
    pub(crate) partitions: Option<String>,
    pub(crate) key: &'static [&'static str],
    pub(crate) key_type: Type,
    pub(crate) columns: Vec<(&'static str, Type)>,
    /// For PostgreSQL.
    is_identity_full: bool,
}

impl Table {
    /// Rows whose key is masked can be replayed only with their old values.
    pub(crate) fn random(rng: &mut Rng, engine: Engine, name: &str, masks_k: bool) -> Self {
        let keys = [&["id"][..], &[], &["k"], &["k", "id"], &["id", "k"]];
        let key = pick(rng, &keys);
        let is_partitioned = key != ["k"] && rng.u8(..3) == 0;
        let keys = match engine {
            Engine::Postgres => POSTGRES_KEYS,
            Engine::Mysql | Engine::Mariadb => MYSQL_KEYS,
        };
        let mut table = Self {
            engine,
            name: name.to_owned(),
            partitions: is_partitioned.then(|| format!("p{}_", rng.u32(..))),
            key,
            key_type: pick(rng, keys),
            columns: Vec::new(),
            is_identity_full: rng.u8(..4) == 0 || key.is_empty() || masks_k,
        };
        for _ in 0..rng.usize(1..4) {
            let column = table.new_column(rng).unwrap();
            table.columns.push(column);
        }
        table
    }

    /// Names come back, so that a new column can have that of a dropped one.
    pub(crate) fn new_column(&self, rng: &mut Rng) -> Option<(&'static str, Type)> {
        let mut names = COLUMN_NAMES.to_vec();
        names.retain(|name| self.columns.iter().all(|column| column.0 != *name));
        let types = match self.engine {
            Engine::Postgres => POSTGRES_VALUES,
            Engine::Mysql | Engine::Mariadb => MYSQL_VALUES,
        };
        Some((rng.choice(names)?, pick(rng, types)))
    }

    pub(crate) fn create(&self) -> Vec<String> {
        let name = &self.name;
        let mut parts = vec![format!(
            "id int NOT NULL, k {} NOT NULL, big text, secret text",
            self.key_type.0
        )];
        let columns = self.columns.iter();
        parts.extend(columns.map(|(name, kind)| format!("{name} {}", kind.0)));
        if !self.key.is_empty() {
            parts.push(format!("PRIMARY KEY ({})", self.key.join(", ")));
        }
        let mut create = format!("CREATE TABLE {name} ({})", parts.join(", "));
        if self.partitions.is_some() {
            create += " PARTITION BY RANGE (id)";
        }
        let partitions = (0..PARTITIONS).filter(|_| self.partitions.is_some());
        if self.engine != Engine::Postgres {
            let list: Vec<_> = partitions.map(|index| self.bounds(index)).collect();
            if !list.is_empty() {
                create = format!("{create} ({})", list.join(", "));
            }
            return vec![create];
        }
        // Otherwise PostgreSQL would compress the large values, and keep them in their rows.
        let storage = format!("ALTER TABLE {name} ALTER big SET STORAGE EXTERNAL");
        let mut statements = vec![create, storage, self.identity(name)];
        statements.extend(partitions.map(|index| self.create_partition(index)));
        statements
    }

    pub(crate) fn partition(&self, index: u32) -> String {
        format!("{}{index}", self.partitions.as_ref().unwrap())
    }

    pub(crate) fn bounds(&self, index: u32) -> String {
        let (start, mut end) = (index * PARTITION_IDS, "MAXVALUE".to_owned());
        if index + 1 < PARTITIONS {
            end = (start + PARTITION_IDS).to_string();
        }
        match self.engine {
            Engine::Postgres => format!("FOR VALUES FROM ({start}) TO ({end})"),
            _ => format!(
                "PARTITION {} VALUES LESS THAN ({end})",
                self.partition(index)
            ),
        }
    }

    pub(crate) fn create_partition(&self, index: u32) -> String {
        let (name, partition, bounds) = (&self.name, self.partition(index), self.bounds(index));
        match self.engine {
            Engine::Postgres => format!(
                "CREATE TABLE {partition} PARTITION OF {name} {bounds}; {}",
                self.identity(&partition)
            ),
            _ => format!("ALTER TABLE {name} ADD PARTITION ({bounds})"),
        }
    }

    fn identity(&self, name: &str) -> String {
        let identity = if self.is_identity_full {
            "FULL"
        } else {
            "DEFAULT"
        };
        format!("ALTER TABLE {name} REPLICA IDENTITY {identity}")
    }

    fn key_of(&self, id: &str) -> String {
        self.key_type.1[0].replace('#', id)
    }

    /// Some rows are equal, which matters without a key.
    pub(crate) fn insert(&self, rng: &mut Rng, count: usize) -> String {
        let mut rows: Vec<String> = Vec::new();
        while rows.len() < count {
            let id = rng.u32(..IDS).to_string();
            let mut values = vec![
                id.clone(),
                self.key_of(&id),
                big(rng),
                format!("'{HIDDEN}'"),
            ];
            values.extend(self.columns.iter().map(|(_, kind)| value(rng, *kind)));
            let row = format!("({})", values.join(", "));
            rows.extend(std::iter::repeat_n(row, pick(rng, &[1, 1, 1, 2])));
        }
        let mut names = vec!["id", "k", "big", "secret"];
        names.extend(self.columns.iter().map(|column| column.0));
        let (name, names, rows) = (&self.name, names.join(", "), rows.join(", "));
        match self.engine {
            Engine::Postgres => {
                format!("INSERT INTO {name} ({names}) VALUES {rows} ON CONFLICT DO NOTHING")
            }
            _ => format!("INSERT IGNORE INTO {name} ({names}) VALUES {rows}"),
        }
    }

    /// A change of keys fails if one is taken.
    pub(crate) fn write(&self, rng: &mut Rng) -> String {
        let (name, first) = (&self.name, rng.u32(..IDS));
        let rows = format!("id BETWEEN {first} AND {}", first + rng.u32(..12));
        match (rng.u8(..9), rng.choice(&self.columns)) {
            (0 | 1, _) => format!("DELETE FROM {name} WHERE {rows}"),
            (2 | 3, _) => {
                let id = format!("(id + {}) % {IDS}", rng.u32(1..IDS));
                let key = self.key_of(&id);
                format!("UPDATE {name} SET k = {key}, id = {id} WHERE {rows}")
            }
            (4, _) => format!("UPDATE {name} SET big = {} WHERE {rows}", big(rng)),
            (5 | 6, Some((column, kind))) => {
                let value = value(rng, *kind);
                format!("UPDATE {name} SET {column} = {value} WHERE {rows}")
            }
            _ => self.insert(rng, 5),
        }
    }
}

pub(crate) fn transaction(rng: &mut Rng, tables: &[Table]) -> Vec<String> {
    let forms = [
        "#",
        "BEGIN;#;#;#;COMMIT",
        "BEGIN;#;#;ROLLBACK",
        "BEGIN;#;SAVEPOINT s;#;ROLLBACK TO SAVEPOINT s;#;COMMIT",
    ];
    let form = pick(rng, &forms);
    let statement = |text: &str| match text {
        "#" => tables[rng.usize(..tables.len())].write(rng),
        text => text.to_owned(),
    };
    form.split(';').map(statement).collect()
}

fn big(rng: &mut Rng) -> String {
    match rng.u8(..4) {
        0 => format!("repeat('{}', 2500)", rng.alphabetic()),
        1 => "'small'".to_owned(),
        _ => "NULL".to_owned(),
    }
}

fn value(rng: &mut Rng, kind: Type) -> String {
    let is_null = rng.u8(..5) == 0;
    if is_null { "NULL" } else { pick(rng, kind.1) }.to_owned()
}
