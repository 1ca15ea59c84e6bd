//! Reports long work in whole lines, so that a log shows its progress as well as a terminal.

use std::cell::RefCell;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const INTERVAL: Duration = Duration::from_secs(30);

thread_local! {
    static CURRENT: RefCell<Progress> = RefCell::default();
}

/// How far a step has come.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last_line: String,
    /// Only the innermost step reports.
    has_inner_step: bool,
}

impl Progress {
    /// The progress of the innermost step of this thread.
    pub(crate) fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn update(&self, line: &str) {
        if !line.trim().is_empty() {
            self.state().last_line = format!(": {:.100}", line.trim());
        }
    }
}

/// Runs a slow step. Prints its name before, its progress meanwhile, and its duration after.
pub(crate) fn step<T>(what: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    println!("==> {what} …");
    let done = reported(what, work).with_context(|| format!("{what} failed"))?;
    println!("    {what}: done in {:.1} s", began.elapsed().as_secs_f64());
    Ok(done)
}

/// Prints the progress of `work` periodically until it ends.
pub(crate) fn reported<T>(what: &str, work: impl FnOnce() -> T) -> T {
    report_every(INTERVAL, |line| println!("    {what}, {line}"), work)
}

fn report_every<T>(
    interval: Duration,
    print: impl Fn(String) + Send,
    work: impl FnOnce() -> T,
) -> T {
    let (began, progress) = (Instant::now(), Progress::default());
    let outer = CURRENT.replace(progress.clone());
    outer.state().has_inner_step = true;
    let result = std::thread::scope(|scope| {
        let (_working, ended) = channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let state = progress.state();
                if !state.has_inner_step {
                    print(format!(
                        "after {} s{}",
                        began.elapsed().as_secs(),
                        state.last_line
                    ));
                }
            }
        });
        work()
    });
    outer.state().has_inner_step = false;
    CURRENT.set(outer);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_reported_while_the_work_runs() {
        let (print, printed) = channel();
        let work = || {
            for line in ["first", "  second ", ""] {
                Progress::current().update(line);
            }
            let lines = std::iter::from_fn(|| printed.recv_timeout(Duration::from_mins(1)).ok());
            lines
                .take(60_000)
                .any(|line: String| line.ends_with(" s: second"))
        };
        assert!(report_every(
            Duration::from_millis(1),
            |line| print.send(line).unwrap(),
            work
        ));
    }
}
