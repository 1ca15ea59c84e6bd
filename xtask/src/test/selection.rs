//! Selects tests by where they stand, provides what they need, and runs them.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;

use super::mode::Mode;
use super::programs::{self, Needs, Program, is_in_module};
use super::tally::Tally;
use super::{end_to_end, optional, repetition};
use crate::shell::both;
use crate::{checkout, debian, tools};

/// The module of the tests that start more than three brokers at once.
const MANY_BROKERS: &str = "many_brokers";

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
        tests.retain(|it| repetition::is_due(it));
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
            let mode = optional::provide(mode, program, &mut tests)?;
            run_with_servers(&mode, program, tests)
        }
        Needs::Kubernetes => {
            let mode = optional::provide(mode, program, &mut tests)?;
            end_to_end::run(&mode, program, &tests)
        }
    }
}

/// The tests mostly wait, so more run at a time than there are cores. One with many brokers takes all places
/// but one, because its load would make the other tests time out.
fn run_with_servers(mode: &Mode, program: &Program, tests: Vec<String>) -> Result<Tally> {
    let places = if program.is_in("testkit/conformance") {
        6
    } else {
        3
    };
    let (heavy, mut light): (Vec<_>, Vec<_>) = tests
        .into_iter()
        .partition(|test| is_in_module(test, MANY_BROKERS));
    let has_ended = AtomicBool::new(heavy.is_empty());
    let run_heavy = || {
        let tally = mode.count(program.run(), &heavy, Some(1));
        has_ended.store(true, Ordering::Relaxed);
        tally
    };
    let run_light = || {
        let mut tally = Tally::default();
        while !has_ended.load(Ordering::Relaxed)
            && let Some(test) = light.pop()
        {
            tally = tally + mode.count(program.run(), &[test], Some(1))?;
        }
        Ok(tally + mode.count(program.run(), &light, Some(places))?)
    };
    both(run_heavy, run_light).map(|(heavy, light)| heavy + light)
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
    if program.is_in("tests/model") {
        return tools::prometheus().map(drop);
    }
    if program.is_in("crates/worker") {
        tools::haproxy()?;
        tools::mariadb()?;
    }
    tools::for_pipelines()
}
