//! Runs other programs.

use std::ffi::OsStr;
use std::io::{BufReader, PipeReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, bail};

use crate::progress::Progress;

/// A program that is about to run.
pub(crate) struct Run(Command);

/// Creates a command for a program.
pub(crate) fn program(name: impl AsRef<OsStr>) -> Run {
    Run(xtask_preflight::command(name))
}

impl Run {
    pub(crate) fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.0.arg(arg);
        self
    }

    pub(crate) fn args<A: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.0.args(args);
        self
    }

    pub(crate) fn env(mut self, key: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.env(key, value);
        self
    }

    pub(crate) fn dir(mut self, dir: impl AsRef<std::path::Path>) -> Self {
        self.0.current_dir(dir);
        self
    }

    /// Makes the command run in a network namespace.
    pub(crate) fn in_network(self, name: &str) -> Self {
        self.through(program("nsenter").arg(format!("--net=/run/netns/{name}")))
    }

    pub(crate) fn in_process_group(mut self, id: i32) -> Self {
        self.0.process_group(id);
        self
    }

    /// Appends the command to another that runs it, such as `nice`.
    pub(crate) fn through(&self, mut other: Self) -> Self {
        other.0.arg(self.0.get_program()).args(self.0.get_args());
        for (key, value) in self.0.get_envs() {
            match value {
                Some(value) => other.0.env(key, value),
                None => other.0.env_remove(key),
            };
        }
        match self.0.get_current_dir() {
            Some(dir) => other.dir(dir),
            None => other,
        }
    }

    /// Runs the command with inherited output.
    pub(crate) fn show(mut self) -> Result<()> {
        let status = self
            .0
            .status()
            .with_context(|| format!("{} cannot be started", self.0.get_program().display()))?;
        if !status.success() {
            bail!("{} failed: {status}", self.line());
        }
        Ok(())
    }

    /// Runs the command and returns its stdout. If it fails, the error includes stdout and stderr.
    pub(crate) fn read(mut self) -> Result<String> {
        let output = self.output()?;
        if !output.status.success() {
            bail!(
                "{} failed: {}\n{}{}",
                self.line(),
                output.status,
                text(&output.stdout),
                text(&output.stderr)
            );
        }
        Ok(text(&output.stdout))
    }

    /// Runs the command, and shows its output only if it fails.
    pub(crate) fn quiet(self) -> Result<()> {
        self.followed().map(drop)
    }

    /// Runs the command with its output as the step's progress, and returns stdout and stderr.
    pub(crate) fn followed(self) -> Result<String> {
        self.start()?
            .follow(|line| Progress::current().update(line))
    }

    pub(crate) fn start(mut self) -> Result<Started> {
        let (line, (output, theirs)) = (self.line(), std::io::pipe()?);
        let command = self
            .0
            // Cargo's progress bar says how many crates are left. Anywhere else it would clutter a log.
            .env("CARGO_TERM_PROGRESS_WHEN", "always")
            .env("CARGO_TERM_PROGRESS_WIDTH", "100")
            .stdin(Stdio::null())
            .stdout(theirs.try_clone()?)
            .stderr(theirs);
        let child = command
            .spawn()
            .with_context(|| format!("{line} cannot be started"))?;
        Ok(Started {
            line,
            child,
            output,
        })
    }

    /// Runs the command, and returns whether it succeeded.
    pub(crate) fn succeeds(mut self) -> bool {
        self.output().is_ok_and(|output| output.status.success())
    }

    /// The underlying `Command`.
    pub(crate) fn command(self) -> Command {
        self.0
    }

    fn output(&mut self) -> Result<Output> {
        self.0
            .output()
            .with_context(|| format!("{} cannot be started", self.0.get_program().display()))
    }

    fn line(&self) -> String {
        let words = std::iter::once(self.0.get_program()).chain(self.0.get_args());
        words
            .map(OsStr::to_string_lossy)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// A running program whose stdout and stderr share one pipe.
pub(crate) struct Started {
    line: String,
    child: Child,
    output: PipeReader,
}

impl Started {
    /// Reports each line until the program ends, and returns its output.
    pub(crate) fn follow(mut self, report: impl Fn(&str)) -> Result<String> {
        let (output, status) = (follow(self.output, report)?, self.child.wait()?);
        if !status.success() {
            bail!("{} failed: {status}\n{output}", self.line);
        }
        Ok(output)
    }
}

/// Reports each line. Returns the output without cargo's status lines, which would bury an error.
fn follow(output: impl Read, report: impl Fn(&str)) -> Result<String> {
    const STATUS: [&str; 7] = [
        "Blocking",
        "Building",
        "Compiling",
        "Downloaded",
        "Downloading",
        "Finished",
        "Updating",
    ];
    let (mut line, mut kept) = (Vec::new(), String::new());
    for byte in BufReader::new(output).bytes().chain([Ok(b'\n')]) {
        match byte? {
            b'\n' | b'\r' => {
                let line = text(&std::mem::take(&mut line)).replace("\x1b[K", "");
                report(&line);
                let first = line.split_whitespace().next();
                if first.is_some_and(|word| !(line.starts_with(' ') && STATUS.contains(&word))) {
                    kept.extend([&line, "\n"]);
                }
            }
            byte => line.push(byte),
        }
    }
    Ok(kept)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the result of a joined thread, or continues its panic.
pub(crate) fn propagate_panic<T>(joined: std::thread::Result<T>) -> T {
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs two jobs in parallel, so that each job uses the cores that the other job leaves idle.
pub(crate) fn both<A: Send, B>(
    one: impl FnOnce() -> Result<A> + Send,
    other: impl FnOnce() -> Result<B>,
) -> Result<(A, B)> {
    std::thread::scope(|scope| {
        let one = scope.spawn(one);
        let other = other();
        Ok((propagate_panic(one.join())?, other?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cargo_messages_are_kept_without_its_progress_lines() {
        let printed = "   Compiling syn v2\n    Building [=>  ] 3/40: syn   \r\x1b[Kwarning: unused\n --> a.rs\n";
        assert_eq!(
            follow(printed.as_bytes(), |_| {}).unwrap(),
            "warning: unused\n --> a.rs\n"
        );
    }

    #[test]
    fn a_failure_quotes_both_outputs() {
        let failing = program("sh").args(["-c", "expr 20 + 1; expr 20 + 2 >&2; false"]);
        let error = failing.quiet().unwrap_err().to_string();
        assert!(error.ends_with("\n21\n22\n"), "{error}");
    }
}
