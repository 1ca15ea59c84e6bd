//! Builds that use only the processor time that other work leaves.

use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;

use anyhow::Result;

use crate::progress::{Progress, note, step};
use crate::shell::{Run, program, propagate_panic};

/// A command that runs at the lowest priority. It ends with all its children when this value is dropped, or when
/// this program ends in any way.
#[must_use]
pub(crate) struct Background(Option<Running>);

struct Running {
    what: String,
    lines: Receiver<String>,
    result: JoinHandle<Result<String>>,
    _watchdog: Watchdog,
}

/// Terminates its process group when its input ends. Killing only cargo would leave its compilers running.
struct Watchdog(Child);

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Waiting closes its input first.
        let _ = self.0.wait();
    }
}

impl Background {
    /// Stands for a build whose result exists already.
    pub(crate) const DONE: Self = Self(None);

    pub(crate) fn start(what: String, command: &Run) -> Result<Self> {
        note(&format!("==> {what} in the background"));
        let mut watchdog = program("sh").args(["-c", "read line; kill 0"]).command();
        let watchdog = Watchdog(watchdog.process_group(0).stdin(Stdio::piped()).spawn()?);
        // It starts on this thread, because the watchdog would miss a command that starts after the drop.
        let started = command
            .through(program("nice").args(["-n", "19"]))
            .in_process_group(watchdog.0.id().try_into()?)
            .start()?;
        let (sender, lines) = channel();
        let follow = move || started.follow(|line| drop(sender.send(line.to_owned())));
        Ok(Self(Some(Running {
            what,
            lines,
            result: std::thread::spawn(follow),
            _watchdog: watchdog,
        })))
    }

    /// Waits for the command, and shows its progress meanwhile.
    pub(crate) fn finish(self) -> Result<()> {
        let Some(running) = self.0 else {
            return Ok(());
        };
        step(&running.what, || {
            for line in running.lines {
                Progress::current().update(&line);
            }
            propagate_panic(running.result.join()).map(drop)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::RecvTimeoutError;
    use std::time::Duration;

    use super::*;

    fn start(script: &str) -> Background {
        Background::start("testing".to_owned(), &program("sh").args(["-c", script])).unwrap()
    }

    #[test]
    fn a_dropped_command_ends_with_its_children() {
        let lines = start_and_drop("sleep 120 & echo started; wait");
        // The output ends only when no process has it open.
        let mut next = std::iter::repeat_with(|| lines.recv_timeout(Duration::from_mins(1)));
        assert_eq!(
            next.find_map(Result::err),
            Some(RecvTimeoutError::Disconnected)
        );
    }

    fn start_and_drop(script: &str) -> Receiver<String> {
        let running = start(script).0.unwrap();
        assert_eq!(running.lines.recv().unwrap(), "started");
        running.lines
    }

    #[test]
    fn a_failure_is_reported_with_its_output() {
        start("true").finish().unwrap();
        let error = start("expr 20 + 1; false").finish().unwrap_err();
        assert!(format!("{error:#}").ends_with("\n21\n"), "{error:#}");
    }
}
