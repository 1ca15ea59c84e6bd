//! The entry point of `cargo xtask`: checks what a task needs and cannot install, then runs the task.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use xtask_preflight::Task;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let words: Vec<_> = args.iter().filter_map(|arg| arg.to_str()).collect();
    if let Some(Err(problems)) = Task::of(&words).map(xtask_preflight::require) {
        eprintln!("{problems}");
        return ExitCode::FAILURE;
    }
    let xtask = std::env::current_exe()
        .unwrap_or_default()
        .with_file_name("xtask");
    if xtask_preflight::prebuilt_programs().is_none() && !build(xtask.exists()) {
        return ExitCode::FAILURE;
    }
    let error = Command::new(xtask).args(args).exec();
    eprintln!("Error: xtask cannot be started: {error}");
    ExitCode::FAILURE
}

/// Builds xtask as a part of the build of `cargo test`, which `cargo run` cannot do.
fn build(was_built: bool) -> bool {
    let mut cargo = xtask_preflight::command("cargo");
    // Only the first build is long enough to need progress lines.
    cargo
        .args(["build", "--examples", "--bin=xtask"])
        .args(was_built.then_some("--quiet"));
    cargo.status().is_ok_and(|status| status.success())
}
