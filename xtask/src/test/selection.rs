//! Selects tests by where they stand, provides what they need, and runs them.

use anyhow::Result;

use super::mode::Mode;
use super::programs::{self, Needs, Program};
use super::tally::Tally;
use super::{end_to_end, optional};
use crate::{checkout, debian, tools};

/// Runs the selected tests of the selected programs.
pub(super) fn run(
    mode: &Mode,
    has_program: impl Fn(&Program) -> bool,
    has_test: impl Fn(&Program, &str) -> bool,
) -> Result<Tally> {
    let mut tally = Tally::default();
    for program in programs::build(has_program, mode.with_long)? {
        let mut tests = program.tests()?;
        tests.retain(|it| (mode.with_long || !programs::is_long(it)) && has_test(&program, it));
        if !tests.is_empty() {
            println!("\n     Running {}", program.name);
            tally = tally + run_program(mode, &program, tests)?;
        }
    }
    Ok(tally)
}

fn run_program(mode: &Mode, program: &Program, mut tests: Vec<String>) -> Result<Tally> {
    match program.needs {
        Needs::Nothing => mode.count(program.run(), &tests, None),
        Needs::Servers => {
            install_servers(program)?;
            checkout::build(beside(program))?;
            let run = optional::provide(program, &mut tests)?;
            // They mostly wait, so more run at a time than there are cores.
            let threads = if program.is_in("testkit/conformance") {
                6
            } else {
                3
            };
            mode.count(run, &tests, Some(threads))
        }
        Needs::Kubernetes => {
            optional::provide(program, &mut tests)?;
            end_to_end::run(mode, program, &tests)
        }
    }
}

/// The programs of other packages that these tests run.
fn beside(program: &Program) -> &'static [&'static str] {
    if program.is_in("xtask") {
        &[
            "xtask-preflight",
            "node",
            "load",
            "rivvend",
            "rivven-worker",
            "rivven-operator",
            "rivven-proxy",
            "rivven-wal-trimmer",
        ]
    } else {
        &[
            "rivven-backup",
            "rivven-proxy",
            "rivven-wal-trimmer",
            "rivven-worker",
        ]
    }
}

pub(super) fn install_servers(program: &Program) -> Result<()> {
    xtask_preflight::require(xtask_preflight::Task::Test).map_err(anyhow::Error::msg)?;
    debian::install(&[debian::FOR_CLUSTER, debian::FOR_TESTS].concat())?;
    tools::broker()?;
    if program.is_in("xtask") {
        return tools::for_cluster();
    }
    if program.is_in("crates/worker") {
        tools::mariadb()?;
    }
    tools::for_pipelines()
}
