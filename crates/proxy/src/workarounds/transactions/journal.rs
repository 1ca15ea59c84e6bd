//! Keeps the ledger in a file: one line of JSON with a snapshot, and then one for each event.
//!
//! A thread syncs the events that are waiting, and only then applies them. So no reader sees a commit
//! that a power cut could undo, and a cancelled request cannot leave file and memory different.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use super::ledger::{Event, Ledger, Millis, Step, now};
use crate::log;

const FILE: &str = "transactions.jsonl";
/// A new snapshot replaces so many bytes of events.
const MAX_EVENT_BYTES: usize = 4 << 20;
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) enum Failure {
    NotOpen,
    /// The transaction is aborted.
    NotSaved(String),
}

type Entry = (Event, oneshot::Sender<Result<(), Failure>>);

pub(super) struct Journal {
    ledger: Arc<Mutex<Ledger>>,
    events: mpsc::Sender<Entry>,
    pub(super) changes: watch::Receiver<()>,
}

impl Journal {
    /// Interrupts the open transactions. It works on a full disk.
    pub(super) fn load(folder: &Path, until: Millis) -> Result<Self> {
        let path = folder.join(FILE);
        let mut ledger = read(&path).with_context(|| {
            format!("cannot read {}: make it readable, or delete it, which makes aborted records visible", path.display())
        })?;
        let open: Vec<_> = ledger.open.keys().copied().collect();
        for producer in &open {
            ledger.apply(Event::Step(*producer, Step::Interrupt { until }));
        }
        let ledger = Arc::new(Mutex::new(ledger));
        let mut writer = Writer {
            folder: folder.to_owned(),
            ledger: ledger.clone(),
            file: None,
            appended: 0,
            is_behind: !open.is_empty(),
        };
        // Before any client is served, or the next start would choose a later `until`.
        writer.catch_up();
        let ((events, queue), (notify, changes)) = (mpsc::channel(), watch::channel(()));
        std::thread::Builder::new().spawn(move || writer.run(&queue, &notify))?;
        Ok(Self {
            ledger,
            events,
            changes,
        })
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// The event takes its place in the order at once, whether or not the result is awaited.
    pub(super) fn add(&self, event: Event) -> impl Future<Output = Result<(), Failure>> + use<> {
        let (done, result) = oneshot::channel();
        let _ = self.events.send((event, done));
        async {
            result
                .await
                .map_err(|error| Failure::NotSaved(error.to_string()))?
        }
    }
}

fn read(path: &Path) -> io::Result<Ledger> {
    let mut ledger = Ledger::default();
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ledger),
        file => BufReader::new(file?),
    };
    for number in 1_u64.. {
        let mut line = Vec::new();
        file.read_until(b'\n', &mut line)?;
        // An unfinished event was never acknowledged. A snapshot is never unfinished.
        if number > 1 && !line.ends_with(b"\n") {
            break;
        }
        let parsed = if number == 1 {
            serde_json::from_slice(&line).map(|snapshot| ledger = snapshot)
        } else {
            serde_json::from_slice(&line).map(|event| _ = ledger.apply(event))
        };
        if parsed.is_err() {
            // The line may have been a commit, whose records must not be hidden.
            ledger.open.clear();
            let _ = fs::copy(path, path.with_extension("damaged"));
            tracing::error!(
                "line {number} of {} is damaged, so read_committed may return aborted records of that time: check the volume",
                path.display()
            );
        }
    }
    Ok(ledger)
}

struct Writer {
    folder: PathBuf,
    ledger: Arc<Mutex<Ledger>>,
    /// `None` if the file may end in an unfinished line.
    file: Option<File>,
    appended: usize,
    /// Whether the ledger has changes that the file lacks.
    is_behind: bool,
}

impl Writer {
    fn run(&mut self, queue: &mpsc::Receiver<Entry>, changed: &watch::Sender<()>) {
        loop {
            match queue.recv_timeout(RETRY) {
                Ok(first) => self.process([first].into_iter().chain(queue.try_iter()).collect()),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
            changed.send_replace(());
            self.catch_up();
        }
    }

    fn process(&mut self, entries: Vec<Entry>) {
        let saved = self.append(&entries);
        self.is_behind = saved.is_err();
        let mut ledger = self.ledger.lock();
        for (event, done) in entries {
            let result = match (&saved, event) {
                // These steps promise something. The others report what has happened anyway.
                (
                    Err(error),
                    Event::Step(producer, Step::Begin { .. } | Step::Send(_) | Step::Commit),
                ) => {
                    ledger.apply(Event::Step(producer, Step::Interrupt { until: now() }));
                    Err(Failure::NotSaved(error.to_string()))
                }
                (_, event) => ledger.apply(event).ok_or(Failure::NotOpen),
            };
            let _ = done.send(result);
        }
    }

    fn catch_up(&mut self) {
        if self.is_behind {
            match self.append(&[]) {
                Ok(()) => self.is_behind = false,
                Err(error) => log::limited(format_args!(
                    "transactions are refused until {} can be written: {error}",
                    self.folder.join(FILE).display()
                )),
            }
        }
    }

    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let mut file = match self.file.take() {
            Some(file) if self.appended < MAX_EVENT_BYTES => file,
            _ => self.snapshot()?,
        };
        let mut lines = Vec::new();
        for (event, _) in entries {
            serde_json::to_writer(&mut lines, event)?;
            lines.push(b'\n');
        }
        file.write_all(&lines)?;
        file.sync_data()?;
        self.appended += lines.len();
        self.file = Some(file);
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<File> {
        fs::create_dir_all(&self.folder)?;
        let path = self.folder.join(FILE);
        let temporary = path.with_extension("tmp");
        let mut writer = BufWriter::new(File::create(&temporary)?);
        serde_json::to_writer(&mut writer, &*self.ledger.lock())?;
        writer.write_all(b"\n")?;
        let file = writer.into_inner()?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        File::open(&self.folder)?.sync_all()?;
        self.appended = 0;
        Ok(file)
    }
}
