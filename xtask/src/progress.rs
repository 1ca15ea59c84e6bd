//! Reports long work: in whole lines for a log, or in place for the demo on a terminal.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stdout};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const INTERVAL: Duration = Duration::from_secs(30);
const INTERVAL_IN_PLACE: Duration = Duration::from_millis(250);

/// The progress of each running step by its name, if progress is shown in place.
static BOARD: Mutex<Option<BTreeMap<String, String>>> = Mutex::new(None);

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
    note(&format!("==> {what} …"));
    let done = reported(what, work).with_context(|| format!("{what} failed"))?;
    note(&format!(
        "    {what}: done in {:.1} s",
        began.elapsed().as_secs_f64()
    ));
    Ok(done)
}

/// Prints the progress of `work` periodically until it ends.
pub(crate) fn reported<T>(what: &str, work: impl FnOnce() -> T) -> T {
    if board().is_none() {
        return report_every(INTERVAL, |line| println!("    {what}, {line}"), work);
    }
    let show = |line| redraw("", |steps| drop(steps.insert(what.to_owned(), line)));
    let result = report_every(INTERVAL_IN_PLACE, show, work);
    redraw("", |steps| drop(steps.remove(what)));
    result
}

/// Shows progress in place from now on, if the output is a terminal. Steps must then print only with [`note`].
pub(crate) fn show_in_place() {
    if stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|it| it != "dumb") {
        *board() = Some(BTreeMap::new());
    }
}

/// Prints a line above the progress of the running steps.
pub(crate) fn note(line: &str) {
    redraw(&format!("{line}\n"), |_| {});
}

fn board() -> MutexGuard<'static, Option<BTreeMap<String, String>>> {
    BOARD.lock().unwrap_or_else(PoisonError::into_inner)
}

fn redraw(above: &str, change: impl FnOnce(&mut BTreeMap<String, String>)) {
    match board().as_mut() {
        Some(steps) => {
            let drawn = steps.len();
            change(steps);
            print!("{}", frame(drawn, above, steps));
            let _ = stdout().flush();
        }
        None => print!("{above}"),
    }
}

/// Replaces the last `drawn` lines. Progress is cut at the margin, so that each step has exactly one line.
fn frame(drawn: usize, above: &str, steps: &BTreeMap<String, String>) -> String {
    const UP: &str = "\x1b[A";
    const ERASE_BELOW: &str = "\r\x1b[J";
    const CUT: &str = "\x1b[?7l";
    const WRAP: &str = "\x1b[?7h";
    let lines: Vec<_> = steps
        .iter()
        .map(|(what, line)| format!("    {what:.24}… {line}\n"))
        .collect();
    [
        &UP.repeat(drawn),
        ERASE_BELOW,
        above,
        CUT,
        &lines.concat(),
        WRAP,
    ]
    .concat()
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
    fn a_frame_replaces_the_previous_one_and_keeps_notes_above_it() {
        let steps = [("building".to_owned(), "3/40".to_owned())].into();
        assert_eq!(
            frame(2, "done\n", &steps),
            "\x1b[A\x1b[A\r\x1b[Jdone\n\x1b[?7l    building… 3/40\n\x1b[?7h"
        );
    }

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
