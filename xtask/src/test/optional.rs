//! The servers and clients that only some tests need. Such a test stands in a module that is named for
//! it. Without its installer the test is left out, and the summary says so.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Result;

use super::mode::Mode;
use super::programs::{Program, is_in_module};
use crate::shell::program;
use crate::{debian, tools};

pub(super) struct Optional {
    name: &'static str,
    pub(super) module: &'static str,
    installer: &'static str,
    install: fn() -> Result<()>,
}

pub(super) const MYSQL: Optional = Optional {
    name: "MySQL 8.4",
    module: "with_mysql",
    installer: "micromamba",
    install: || tools::mysql().map(drop),
};
pub(super) const NEWEST_POSTGRES: Optional = Optional {
    name: "PostgreSQL 18",
    module: "with_postgres_18",
    installer: "micromamba",
    install: || tools::newest_postgres().map(drop),
};
const ALL: [Optional; 8] = [
    MYSQL,
    NEWEST_POSTGRES,
    Optional {
        name: "pg_repack and pg_partman",
        module: "with_postgres_extensions",
        installer: "apt-get",
        install: debian::postgres_extensions,
    },
    Optional {
        name: "Helm 4",
        module: "with_helm_4",
        installer: "micromamba",
        install: || tools::helm_4().map(drop),
    },
    Optional {
        name: "OpenSearch 2.19",
        module: "with_opensearch",
        installer: "micromamba",
        install: || tools::opensearch().map(drop),
    },
    Optional {
        name: "Azurite 3.35",
        module: "with_azurite",
        installer: "npm",
        install: tools::azurite,
    },
    Optional {
        name: "Rivven's client for Python 3.12",
        module: "with_python_client",
        installer: "micromamba",
        install: tools::python_client,
    },
    Optional {
        name: "Rivven Connect",
        module: "with_released_worker",
        installer: "cargo",
        install: || tools::connect().map(drop),
    },
];

/// The summary's lines about what this run has left out.
pub(super) fn left_out() -> MutexGuard<'static, BTreeSet<String>> {
    static LEFT_OUT: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    LEFT_OUT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs what these tests need, removes those that cannot run, and returns the mode that tells them.
pub(super) fn provide(mode: &Mode, program: &Program, tests: &mut Vec<String>) -> Result<Mode> {
    let mut mode = mode.clone();
    for optional in ALL {
        let needs_it = |test: &String| is_in_module(test, optional.module);
        if tests.iter().any(needs_it) && !optional.install()? {
            tests.retain(|test| !needs_it(test));
        }
    }
    // Other tests of the worker prefer MySQL, and can use MariaDB instead.
    if program.is_in("crates/worker") && !MYSQL.install()? {
        mode = mode.with("RIVVEN_WITHOUT_MYSQL", "1");
    }
    Ok(mode)
}

impl Optional {
    /// Installs it, or records for the summary that it is left out and returns false.
    pub(super) fn install(&self) -> Result<bool> {
        let (name, installer) = (self.name, self.installer);
        if program(installer).arg("--version").succeeds() {
            return (self.install)().map(|()| true);
        }
        left_out().insert(format!(
            "NOT TESTED: {name}, because {installer} is not installed"
        ));
        Ok(false)
    }
}
