//! The servers and clients that Debian lacks. Without their installer, the tests use Debian's servers
//! alone, and the summary says what was left out.

use std::collections::BTreeSet;
use std::sync::{LazyLock, Mutex, PoisonError};

use anyhow::Result;

use crate::shell::program;
use crate::tools;

/// A package's folder, and the start of a test's name.
pub(super) type Entry = (&'static str, &'static str);

pub(super) struct Optional {
    name: &'static str,
    installer: &'static str,
    install: fn() -> Result<()>,
    /// The tests that cannot run without it.
    pub(super) tests: &'static [Entry],
    /// The long tests that then cover the same cases on a server from Debian.
    pub(super) substitutes: &'static [Entry],
}

pub(super) const MYSQL: Optional = Optional {
    name: "MySQL 8.4",
    installer: "micromamba",
    install: || tools::mysql().map(drop),
    tests: &[
        ("crates/worker", "generated::mysql"),
        (
            "crates/worker",
            "mysql::copies::copies_match_their_tables_on_mysql",
        ),
        ("crates/worker", "mysql::failover::mysql_"),
        ("crates/worker", "mysql::transactions::mysql_"),
        ("crates/worker", "mysql::values::mysql_"),
        ("crates/worker", "verify::mysql_"),
    ],
    substitutes: &[
        ("crates/worker", "generated::mariadb"),
        ("crates/worker", "mysql::failover::mariadb_"),
    ],
};
pub(super) const NEWEST_POSTGRES: Optional = Optional {
    name: "PostgreSQL 18",
    installer: "micromamba",
    install: || tools::newest_postgres().map(drop),
    tests: &[("crates/worker", "postgres::servers::version_18")],
    substitutes: &[],
};
pub(super) const OPENSEARCH: Optional = Optional {
    name: "OpenSearch 2.19",
    installer: "micromamba",
    install: || tools::opensearch().map(drop),
    tests: &[("crates/worker", "elasticsearch::opensearch_gives")],
    substitutes: &[],
};
pub(super) const AZURITE: Optional = Optional {
    name: "Azurite 3.35",
    installer: "npm",
    install: tools::azurite,
    tests: &[("crates/worker", "azurite::")],
    substitutes: &[],
};
pub(super) const PYTHON_CLIENT: Optional = Optional {
    name: "Rivven's client for Python 3.12",
    installer: "micromamba",
    install: tools::python_client,
    tests: &[
        ("crates/proxy", "campaign::python_"),
        ("crates/proxy", "examples::python_"),
        ("crates/proxy", "published::the_python_client"),
    ],
    substitutes: &[("crates/proxy", "campaign::rust_clients")],
};
pub(super) const ALL: &[Optional] = &[MYSQL, NEWEST_POSTGRES, OPENSEARCH, AZURITE, PYTHON_CLIENT];

static LEFT_OUT: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

impl Optional {
    pub(super) fn is_available(&self) -> bool {
        static INSTALLERS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
            let mut names: BTreeSet<_> = ALL.iter().map(|optional| optional.installer).collect();
            names.retain(|name| program(name).arg("--version").succeeds());
            names
        });
        INSTALLERS.contains(self.installer)
    }

    /// Installs it, or records for the summary that it is left out.
    pub(super) fn install(&self) -> Result<()> {
        if self.is_available() {
            return (self.install)();
        }
        let line = format!(
            "NOT TESTED: {}, because {} is not installed",
            self.name, self.installer
        );
        LEFT_OUT
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(line);
        Ok(())
    }
}

/// The summary's lines about what this run has left out.
pub(super) fn left_out() -> BTreeSet<String> {
    LEFT_OUT
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone()
}
