//! The history of one table and its relatives: ordinary work, of which every statement succeeds.
//!
//! A history leaves out the leaks that no source can see, which the manual lists: a copy of an excluded table, a
//! partition that is filled before it is attached, and one that comes and goes while the worker is down.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;

use crate::generated::Engine;
use crate::generated::table::pick;

/// The value of the masked column `email`, and of `note` in the tables that must stay out.
pub(super) const HIDDEN: &str = "Classified";
/// The names of the tables that must stay out begin with this.
pub(super) const EXCLUDED_PREFIX: &str = "x";
/// Each partition has this many IDs, and no history inserts more rows.
const RANGE: u32 = 1000;
const COLUMNS: &str =
    "id int NOT NULL, k int NOT NULL DEFAULT 0, n int, note varchar(20), email varchar(20),
    folded varchar(20) GENERATED ALWAYS AS (lower(email)) STORED";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    /// Only migrations that need no snapshot.
    Steady,
    Swapped,
    LateKey,
    Partitioned,
    ExcludedAndRenamed,
    KeylessParent,
    Inherited,
    ExcludedPartitions,
    ExcludedChildren,
    ExcludedAndAttached,
    /// An extension logs whole rows in a table of its own, as `pg_repack` does.
    Repacked,
}

impl Kind {
    pub(super) fn all(engine: Engine) -> Vec<Self> {
        let mut kinds = vec![
            Self::Steady,
            Self::Swapped,
            Self::LateKey,
            Self::Partitioned,
            Self::ExcludedAndRenamed,
        ];
        if engine == Engine::Postgres {
            kinds.extend([
                Self::KeylessParent,
                Self::Inherited,
                Self::ExcludedPartitions,
                Self::ExcludedChildren,
                Self::ExcludedAndAttached,
                Self::Repacked,
            ]);
        }
        kinds
    }

    pub(super) fn is_excluded(self) -> bool {
        matches!(
            self,
            Self::ExcludedAndRenamed
                | Self::ExcludedPartitions
                | Self::ExcludedChildren
                | Self::ExcludedAndAttached
        )
    }
}

pub(super) enum Step {
    Run(Vec<String>),
    /// The history goes on when the source has seen all that came before.
    AwaitSource,
}

pub(super) struct History {
    pub(super) kind: Kind,
    pub(super) table: String,
    /// The statements from before the source's first start.
    pub(super) setup: Vec<String>,
    pub(super) steps: VecDeque<Step>,
    /// The tables that the manual says are reported as stale. Any other report is needless.
    pub(super) reportable: BTreeSet<String>,
    engine: Engine,
    rng: Rng,
    rows: u32,
}

impl History {
    pub(super) fn random(mut rng: Rng, engine: Engine, kind: Kind, number: usize) -> Self {
        let prefix = if kind.is_excluded() {
            EXCLUDED_PREFIX
        } else {
            "t"
        };
        let repeats = rng.u32(2..4);
        let mut history = Self {
            kind,
            table: format!("{prefix}{number}"),
            setup: Vec::new(),
            steps: VecDeque::new(),
            reportable: BTreeSet::new(),
            engine,
            rng,
            rows: 0,
        };
        let table = &history.table.clone();
        match kind {
            Kind::Steady => history.steady(table, repeats),
            Kind::Swapped => history.swapped(table, repeats),
            Kind::LateKey => history.late_key(table),
            Kind::Partitioned if engine != Engine::Postgres => {
                history.mysql_partitions(table, repeats);
            }
            Kind::Partitioned | Kind::ExcludedPartitions => history.partitions(table, repeats),
            Kind::ExcludedAndRenamed => history.renamed(table),
            Kind::KeylessParent => history.keyless_parent(table, repeats),
            Kind::Inherited | Kind::ExcludedChildren => history.children(table, repeats),
            Kind::ExcludedAndAttached => history.attached(table),
            Kind::Repacked => history.repacked(table),
        }
        history
    }

    fn run(&mut self, statement: String) {
        self.steps.push_back(Step::Run(vec![statement]));
    }

    fn insert(&mut self, table: &str, range: u32) -> String {
        let note = if self.kind.is_excluded() {
            HIDDEN
        } else {
            "open"
        };
        let row = |_| {
            self.rows += 1;
            let id = range * RANGE + self.rows;
            format!("({id}, {}, '{note}', '{HIDDEN}')", self.rng.u8(..))
        };
        let rows: Vec<_> = (0..3).map(row).collect();
        format!(
            "INSERT INTO {table} (id, n, note, email) VALUES {}",
            rows.join(", ")
        )
    }

    fn write(&mut self, table: &str, range: u32) {
        let statements = vec![
            self.insert(table, range),
            format!(
                "UPDATE {table} SET n = n + 1 WHERE id % 3 = {}",
                self.rng.u8(..3)
            ),
            format!("DELETE FROM {table} WHERE id % 5 = {}", self.rng.u8(..5)),
        ];
        self.steps.push_back(Step::Run(statements));
    }

    /// Gives the source the chance to capture a short-lived table.
    fn maybe_await_source(&mut self) {
        if self.rng.u8(..3) > 0 {
            self.steps.push_back(Step::AwaitSource);
        }
    }

    fn begin_with_rows(&mut self, table: &str) {
        let create = format!("CREATE TABLE {table} ({COLUMNS}, PRIMARY KEY (id))");
        self.setup = vec![create, self.insert(table, 0)];
    }

    fn create_like(&self, new: &str, table: &str) -> String {
        match self.engine {
            Engine::Postgres => format!("CREATE TABLE {new} (LIKE {table} INCLUDING ALL)"),
            _ => format!("CREATE TABLE {new} LIKE {table}"),
        }
    }

    fn steady(&mut self, table: &str, repeats: u32) {
        // On MySQL, any migration of a table with a generated column needs a snapshot.
        let create = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, n int, note varchar(20), email varchar(20))"
        );
        self.setup = vec![create, self.insert(table, 0)];
        for number in 0..repeats {
            let migrations = [
                format!("CREATE INDEX {table}_i{number} ON {table} (n)"),
                format!("ALTER TABLE {table} ADD extra{number} int"),
                format!("ALTER TABLE {table} ALTER n SET DEFAULT {number}"),
            ];
            let migration = self.rng.choice(migrations).unwrap();
            self.run(migration);
            self.write(table, 0);
        }
    }

    fn swapped(&mut self, table: &str, repeats: u32) {
        self.begin_with_rows(table);
        let (next, last) = (format!("{table}_next"), format!("{table}_last"));
        for _ in 0..repeats {
            self.run(self.create_like(&next, table));
            self.run(format!(
                "INSERT INTO {next} (id, n, note, email) SELECT id, n, note, email FROM {table}"
            ));
            self.run(match self.engine {
                Engine::Postgres => format!(
                    "ALTER TABLE {table} RENAME TO {last}; ALTER TABLE {next} RENAME TO {table}"
                ),
                _ => format!("RENAME TABLE {table} TO {last}, {next} TO {table}"),
            });
            self.write(table, 0);
            self.run(format!("DROP TABLE {last}"));
        }
        // Their readers keep the last rows of a PostgreSQL table that has left.
        if self.engine == Engine::Postgres {
            self.reportable.extend([next, last]);
        }
    }

    fn late_key(&mut self, table: &str) {
        self.run(format!("CREATE TABLE {table} ({COLUMNS})"));
        self.write(table, 0);
        self.maybe_await_source();
        self.write(table, 0);
        self.run(format!("ALTER TABLE {table} ADD PRIMARY KEY (id)"));
        self.write(table, 0);
        self.maybe_await_source();
        let drop = match self.engine {
            Engine::Postgres => format!("DROP CONSTRAINT {table}_pkey"),
            _ => "DROP PRIMARY KEY".to_owned(),
        };
        self.run(format!(
            "ALTER TABLE {table} {drop}, ADD PRIMARY KEY (id, k)"
        ));
        self.write(table, 0);
    }

    fn mysql_partitions(&mut self, table: &str, repeats: u32) {
        let partition = |range| {
            format!(
                "PARTITION p{range} VALUES LESS THAN ({})",
                (range + 1) * RANGE
            )
        };
        let create = format!(
            "CREATE TABLE {table} ({COLUMNS}, PRIMARY KEY (id)) PARTITION BY RANGE (id) ({})",
            partition(0)
        );
        self.setup = vec![create, self.insert(table, 0)];
        for range in 1..=repeats {
            self.run(format!(
                "ALTER TABLE {table} ADD PARTITION ({})",
                partition(range)
            ));
            self.write(table, range);
            if self.rng.bool() {
                self.run(format!("ALTER TABLE {table} DROP PARTITION p{}", range - 1));
            }
        }
    }

    fn partitions(&mut self, table: &str, repeats: u32) {
        let create = |range| {
            format!(
                "CREATE TABLE {table}_p{range} PARTITION OF {table} {}",
                bounds(range)
            )
        };
        self.setup = vec![
            partitioned(table, ", PRIMARY KEY (id)"),
            create(0),
            self.insert(table, 0),
        ];
        for range in 1..=repeats {
            let partition = format!("{table}_p{range}");
            if range > 1 && self.rng.bool() {
                self.run(create(range));
            } else {
                self.run(self.create_like(&partition, table));
                if !self.kind.is_excluded() {
                    self.write(&partition, range);
                }
                self.maybe_await_source();
                self.run(format!(
                    "ALTER TABLE {table} ATTACH PARTITION {partition} {}",
                    bounds(range)
                ));
            }
            self.write(table, range);
            if range == 1 || self.rng.bool() {
                let old = format!("{table}_p{}", range - 1);
                self.leave(&old, format!("ALTER TABLE {table} DETACH PARTITION {old}"));
                self.write(&old, range - 1);
            }
        }
    }

    /// Separates a partition or a child from its table.
    fn leave(&mut self, relative: &str, statement: String) {
        if self.kind.is_excluded() {
            self.steps.push_back(Step::AwaitSource);
            self.reportable.insert(relative.to_owned());
        }
        self.run(statement);
    }

    fn keyless_parent(&mut self, table: &str, repeats: u32) {
        let key = pick(&mut self.rng, &["", ", PRIMARY KEY (id) DEFERRABLE"]);
        self.run(partitioned(table, key));
        self.steps.push_back(Step::AwaitSource);
        for range in 0..repeats {
            self.run(format!(
                "CREATE TABLE {table}_p{range} PARTITION OF {table} {}",
                bounds(range)
            ));
            self.write(table, range);
        }
        self.reportable.insert(table.to_owned());
    }

    fn children(&mut self, table: &str, repeats: u32) {
        self.begin_with_rows(table);
        for range in 1..=repeats {
            let child = format!("{table}_c{range}");
            if self.rng.bool() {
                self.run(format!(
                    "CREATE TABLE {child} (PRIMARY KEY (id)) INHERITS ({table})"
                ));
            } else {
                self.run(self.create_like(&child, table));
                self.maybe_await_source();
                self.run(format!("ALTER TABLE {child} INHERIT {table}"));
                // The source may have captured it as a table of its own.
                self.reportable
                    .extend(self.kind.is_excluded().then(|| child.clone()));
            }
            self.write(&child, range);
            self.write(table, 0);
            if self.rng.bool() {
                self.leave(&child, format!("ALTER TABLE {child} NO INHERIT {table}"));
                self.write(&child, range);
            }
        }
    }

    fn renamed(&mut self, table: &str) {
        self.begin_with_rows(table);
        let backup = format!("{table}_backup");
        self.write(table, 0);
        self.run(format!("ALTER TABLE {table} RENAME TO {backup}"));
        self.run(self.create_like(table, &backup));
        self.write(&backup, 0);
        self.write(table, 0);
        self.reportable.insert(backup);
    }

    fn attached(&mut self, table: &str) {
        self.begin_with_rows(table);
        let parent = format!("{table}_parent");
        // One transaction, because the source continues with a parent that it has captured meanwhile.
        self.run(format!(
            "{}; ALTER TABLE {parent} ATTACH PARTITION {table} {}",
            partitioned(&parent, ", PRIMARY KEY (id)"),
            bounds(0)
        ));
        self.maybe_await_source();
        self.write(&parent, 0);
        self.reportable.insert(parent);
    }

    fn repacked(&mut self, table: &str) {
        self.begin_with_rows(table);
        let log = format!("repack.{table}");
        self.run(format!(
            "CREATE TABLE {log} (id serial PRIMARY KEY, row {table})"
        ));
        self.steps.push_back(Step::AwaitSource);
        self.write(table, 0);
        self.run(format!(
            "INSERT INTO {log} (row) SELECT whole FROM {table} whole"
        ));
        self.run(format!("DROP TABLE {log}"));
    }
}

fn partitioned(table: &str, key: &str) -> String {
    format!("CREATE TABLE {table} ({COLUMNS}{key}) PARTITION BY RANGE (id)")
}

fn bounds(range: u32) -> String {
    format!(
        "FOR VALUES FROM ({}) TO ({})",
        range * RANGE,
        (range + 1) * RANGE
    )
}
