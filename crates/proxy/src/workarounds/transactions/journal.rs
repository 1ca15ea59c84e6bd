//! Keeps the ledger in a file: one line of JSON with a snapshot, and then one for each event.
//!
//! A thread syncs the events that are waiting, and only then applies them. So no reader sees a commit
//! that a power cut could undo, and a cancelled request cannot leave file and memory different.
//!
//! The journal also has the epochs of up to 4,096 producers. Each record of a transaction costs two disk syncs of the
//! journal, during which other writes to the same topic wait.
//!
//! The proxy does not start if the journal has a newer format than the proxy knows.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use tokio::sync::{oneshot, watch};

use super::ledger::{Event, Ledger, Step, VERSION};
use crate::log;
use crate::workarounds::clock::{Millis, now};
use crate::workarounds::loss::Loss;

const FILE: &str = "transactions.jsonl";
/// A new snapshot replaces so many bytes of events.
const MAX_EVENT_BYTES: usize = 4 << 20;
const RETRY: Duration = Duration::from_secs(5);
/// With fewer free bytes, no snapshot is written, because replacing the file frees space. A broker
/// whose write has failed would then append behind a partial record, and lose these records.
const RESERVE: u64 = 32 << 20;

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
    /// What was wrong with the file.
    pub(super) damage: Option<Loss>,
}

impl Journal {
    /// Interrupts the open transactions. It works on a full disk.
    pub(super) fn load(folder: &Path, is_on_volume: bool, until: Millis) -> Result<Self> {
        let path = folder.join(FILE);
        let (mut ledger, damage) = read(&path).with_context(|| {
            format!("cannot read {}: make it readable, or delete it, which makes aborted records visible", path.display())
        })?;
        ensure!(
            ledger.version <= VERSION,
            "{} has version {}, and this proxy knows only {VERSION}: run the newer proxy that wrote it, or delete it, which makes aborted records visible",
            path.display(),
            ledger.version
        );
        ledger.version = VERSION;
        let open: Vec<_> = ledger.open.keys().copied().collect();
        for producer in &open {
            ledger.apply(Event::Step(*producer, Step::Interrupt { until }));
        }
        let ledger = Arc::new(Mutex::new(ledger));
        let mut writer = Writer {
            folder: folder.to_owned(),
            reserve: if is_on_volume { RESERVE } else { 0 },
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
            damage,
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

/// What can be read of a snapshot in any format.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

/// Also describes the first damaged line.
fn read(path: &Path) -> io::Result<(Ledger, Option<Loss>)> {
    let (mut ledger, mut damage) = (Ledger::default(), None);
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok((ledger, None)),
        file => BufReader::new(file?),
    };
    for number in 1_u64.. {
        let mut line = Vec::new();
        file.read_until(b'\n', &mut line)?;
        // An unfinished event was never acknowledged. A snapshot is never unfinished.
        if number > 1 && !line.ends_with(b"\n") {
            break;
        }
        let parsed = if number > 1 {
            let event = serde_json::from_slice(&line).ok();
            event.map(|event| _ = ledger.apply(event))
        } else if let Ok(Versioned { version }) = serde_json::from_slice(&line)
            && version > VERSION
        {
            ledger.version = version;
            break;
        } else {
            Ledger::from_snapshot(&line).map(|snapshot| ledger = snapshot)
        };
        if parsed.is_none() {
            // The line may have been a commit, whose records must not be hidden.
            ledger.open.clear();
            let _ = fs::copy(path, path.with_extension("damaged"));
            let text = format!(
                "line {number} of the proxy's {FILE} is damaged, so read_committed may return aborted records of that time"
            );
            tracing::error!("{text}: check the volume");
            damage.get_or_insert(Loss {
                id: format!("journal:{number}"),
                message: text,
            });
        }
    }
    Ok((ledger, damage))
}

struct Writer {
    folder: PathBuf,
    reserve: u64,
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
            Some(file) if self.appended < MAX_EVENT_BYTES || self.check_room().is_err() => file,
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

    fn check_room(&self) -> io::Result<()> {
        let volume = rustix::fs::statvfs(&self.folder)?;
        if volume.f_bavail.saturating_mul(volume.f_frsize) < self.reserve {
            let text = format!("less than {} MiB are free", self.reserve >> 20);
            return Err(io::Error::new(ErrorKind::StorageFull, text));
        }
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<File> {
        fs::create_dir_all(&self.folder)?;
        self.check_room()?;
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

#[cfg(test)]
mod tests {
    use rivven_test_support::depth;
    use rivven_test_support::mutation::mutate;
    use rivven_test_support::seed::seed;
    use serde_json::{Value, json};

    use super::*;

    /// A journal with an aborted range, an open one that ends at `last`, and an event of each kind.
    fn sample(last: u64) -> String {
        let runs =
            |first, last| json!({ "0": [{ "first": first, "last": last, "from": 0, "to": 1 }] });
        let snapshot = json!({
            "version": 1,
            "open": { "7": { "stored": { "t": runs(50, last) }, "sent": null } },
            "interrupted": [],
            "aborted": { "t": { "runs": runs(20, 31), "unanswered": [] } },
        });
        let step = |step| json!({ "Step": [8, step] });
        let send = step(json!({ "Send": { "topic": "t", "content": vec![0; 32], "at": 5 } }));
        let stored =
            |offset| step(json!({ "Stored": { "partition": 0, "offset": offset, "at": 6 } }));
        let lines = [
            snapshot,
            step(json!({ "Begin": { "epoch": 1 } })),
            send.clone(),
            stored(60),
            send.clone(),
            stored(61),
            step(json!("Abort")),
            json!({ "Deleted": ["t", [10], 0] }),
            step(json!({ "Begin": {} })),
            send,
        ];
        lines.map(|line| line.to_string() + "\n").concat()
    }

    #[test]
    fn a_range_that_ends_before_it_begins_makes_its_line_damaged() {
        for (last, damage) in [(55, None), (15, Some("journal:1"))] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join(FILE), sample(last)).unwrap();
            let journal = Journal::load(folder.path(), false, 9).unwrap();
            assert_eq!(journal.damage.as_ref().map(|it| &*it.id), damage);
        }
    }

    #[test]
    fn any_damaged_journal_gives_a_ledger_that_can_be_saved_and_read_again() {
        let cases = depth::size(2000, 20_000, 100_000);
        let (mut random, sample) = (fastrand::Rng::with_seed(seed(cases)), sample(55));
        let folder = rivven_test_support::process::data_directory();
        let path = folder.path().join(FILE);
        let mut reported = 0;
        for _ in 0..cases {
            let bytes = mutate(sample.as_bytes(), &mut random);
            let text = String::from_utf8_lossy(&bytes);
            fs::write(&path, &bytes).unwrap();
            let (mut ledger, damage) = read(&path).unwrap();
            if damage.is_some() {
                assert_eq!(fs::read(path.with_extension("damaged")).unwrap(), bytes);
                reported += 1;
            }
            for producer in ledger.open.keys().copied().collect::<Vec<_>>() {
                ledger.apply(Event::Step(producer, Step::Interrupt { until: 9 }));
            }
            let saved = serde_json::to_vec(&ledger).unwrap();
            let again = Ledger::from_snapshot(&saved).expect(&text);
            assert_eq!(json!(again), json!(ledger), "{text}");
            if let Some(runs) = json!(ledger)["aborted"]["t"]["runs"]["0"].as_array() {
                let is_forward = |run: &Value| run["first"].as_u64() <= run["last"].as_u64();
                assert!(runs.iter().all(is_forward), "{text}");
            }
        }
        assert!(reported > cases / 2 && reported < cases, "{reported}");
    }

    #[test]
    fn a_nearly_full_volume_gets_events_but_no_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = Writer {
            folder: folder.path().to_owned(),
            reserve: 0,
            ledger: Arc::default(),
            file: None,
            appended: 0,
            is_behind: false,
        };
        let event = || [(Event::Step(1, Step::Abort), oneshot::channel().0)];
        let lines = || {
            fs::read_to_string(folder.path().join(FILE))
                .unwrap()
                .lines()
                .count()
        };
        writer.append(&event()).unwrap();
        (writer.reserve, writer.appended) = (u64::MAX, MAX_EVENT_BYTES);
        writer.append(&event()).unwrap();
        writer.file = None;
        assert_eq!(
            writer.append(&event()).unwrap_err().kind(),
            ErrorKind::StorageFull
        );
        assert_eq!(lines(), 3);
    }

    /// Version 1 of the journal has no other event for it, and stored journals have `Begin` without an epoch.
    #[test]
    fn the_epoch_is_a_field_of_a_known_event() {
        let begin = Event::Step(
            7,
            Step::Begin {
                terms: None,
                epoch: 2,
            },
        );
        assert_eq!(
            serde_json::to_string(&begin).unwrap(),
            r#"{"Step":[7,{"Begin":{"epoch":2}}]}"#
        );
        let earlier = serde_json::from_str(r#"{"Step":[7,{"Begin":{}}]}"#).unwrap();
        assert!(matches!(
            earlier,
            Event::Step(7, Step::Begin { epoch: 0, .. })
        ));
    }
}
