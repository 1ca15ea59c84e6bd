//! The entry point of `cargo xtask`: checks what a task needs and cannot install, then runs the task.

mod machine;
mod requirements;

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use machine::Machine;
use requirements::Task;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let words: Vec<_> = args.iter().filter_map(|arg| arg.to_str()).collect();
    if let Some(task) = Task::of(&words) {
        let problems = requirements::check(task, &Machine::read());
        if !problems.is_empty() {
            eprintln!("This machine cannot run the task yet. Nothing was installed or changed.");
            for problem in problems {
                eprintln!("\n- {}\n    {}", problem.cause, problem.fix);
            }
            return ExitCode::FAILURE;
        }
    }
    let error = xtask().args(args).exec();
    eprintln!("Error: xtask cannot be started: {error}");
    ExitCode::FAILURE
}

fn xtask() -> Command {
    if let Some(programs) = xtask_preflight::prebuilt_programs() {
        return Command::new(programs.join("xtask"));
    }
    // Only the first build is long enough to need progress lines.
    let is_built = std::env::current_exe().is_ok_and(|this| this.with_file_name("xtask").exists());
    let mut cargo = Command::new("cargo");
    cargo.arg("run").args(is_built.then_some("--quiet"));
    cargo.args(["--package", "xtask", "--"]);
    cargo
}
