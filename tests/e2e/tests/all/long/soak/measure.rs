//! The steps of the soak test that take measurements.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_e2e::{broker, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_operator::names;
use rivven_test_support::bounds;

use super::figures::{Figures, Unit};
use super::machine::{Process, files};
use super::parts::Part;
use super::{BROKER, BROKER_PORT, CLAIM, MIB, PARTITIONS, REBUILT, Soak};

/// Margins for noise. A page of records has up to 4 MiB.
const MEMORY_MARGIN: u64 = 16 * MIB;
/// After a tenth of a short run, buffers and indexes have not yet reached their full size.
const SHORT_MEMORY_MARGIN: u64 = 64 * MIB;
const FILES_MARGIN: u64 = 30;
const START_MARGIN_MS: u64 = 3000;
/// The write-ahead log holds what was written since it was last trimmed.
const LOG_MARGIN: u64 = 4 * MIB;
/// The first file of each partition in a restore point may begin with expired records.
const ARCHIVE_MARGIN: u64 = PARTITIONS as u64 * 9 * MIB;

/// A Job's default memory limit is 128Mi, and its page cache needs room too.
const JOB_MEMORY: u64 = 96 * MIB;

impl Soak {
    pub async fn add_volume(&self, figures: &mut Figures, what: &'static str) -> Result<()> {
        let (used, margin) = (self.volume_used().await?, self.plan.volume_margin());
        figures.add(("broker", what), Unit::Bytes, used, Some(margin));
        Ok(())
    }

    fn memory_margin(&self) -> u64 {
        if self.plan.is_long {
            bounds::limit(MEMORY_MARGIN, 2 * MEMORY_MARGIN)
        } else {
            SHORT_MEMORY_MARGIN
        }
    }

    fn start_margin(&self) -> Option<u64> {
        let margin = bounds::limit(START_MARGIN_MS, 5 * START_MARGIN_MS);
        self.plan.is_long.then_some(margin)
    }

    async fn check_memory(&self) -> Result<()> {
        let reasons = "kubectl get pods -o jsonpath={..terminated.reason}";
        let reasons = self.place.shell(reasons).await?;
        ensure!(
            !reasons.contains("OOMKilled"),
            "a container ran out of memory"
        );
        Ok(())
    }

    /// After the records have expired, measures each component, then restarts it and measures its startup.
    pub async fn measure(&self, figures: &mut Figures) -> Result<()> {
        self.saved_until(Instant::now()).await?;
        self.expire().await?;
        self.check_memory().await?;
        for (part, process) in Part::ALL.into_iter().zip(self.processes().await?) {
            let (part, memory, open) = (part.name(), process.memory()?, process.open_files()?);
            figures.add(
                (part, "memory"),
                Unit::Bytes,
                memory,
                Some(self.memory_margin()),
            );
            figures.add((part, "open files"), Unit::Count, open, Some(FILES_MARGIN));
        }
        self.add_volume(figures, "volume").await?;
        let (_, log) = files(&self.folder(CLAIM).await?.join("wal"));
        let name = ("wal-trimmer", "write-ahead log");
        figures.add(name, Unit::Bytes, log, Some(LOG_MARGIN));
        // The backup's retention limits these files, not the topic's retention.
        let (count, bytes) = files(&self.folder("archive").await?.join("x/journal"));
        figures.add(("backup", "journal"), Unit::Bytes, bytes, None);
        figures.add(("backup", "files of the journal"), Unit::Count, count, None);
        self.report("the records beyond the retention have expired");

        // Restart independent components in pairs, so that the kubelet's delays overlap.
        let mut starts = Vec::new();
        for [one, other] in [[Part::Trimmer, Part::Operator], [Part::Broker, Part::Proxy]] {
            let both = tokio::try_join!(self.restart(one), self.restart(other))?;
            starts.extend([both.0, both.1]);
        }
        self.check("a restart").await?;
        starts.push(self.restart(Part::Follower).await?);
        for (part, time, peak) in starts {
            let (part, margin) = (part.name(), self.start_margin());
            figures.add((part, "time to start"), Unit::Milliseconds, time, margin);
            figures.add(
                (part, "peak memory of the start"),
                Unit::Bytes,
                peak,
                Some(self.memory_margin()),
            );
        }
        Ok(())
    }

    /// Restarts a component. Returns the milliseconds and the memory that it needs to start.
    async fn restart(&self, part: Part) -> Result<(Part, u64, u64)> {
        let log = self.folder(CLAIM).await?.join("wal");
        let old = part.stop(&self.place).await?;
        if part == Part::Trimmer {
            // Give the new trimmer something to trim.
            self.publish(0).await?;
        }
        let look = || async {
            let pod = part.pod(&self.place).await?;
            let process = pod.and_then(|pod| part.process_in(&pod));
            Ok(process.filter(|process| {
                *process != old
                    && match part {
                        Part::Broker => process.listens(BROKER_PORT),
                        Part::Proxy => process.listens(names::CLIENT_PORT),
                        // The trimmer leaves less than 1 MiB in each log file.
                        Part::Trimmer => files(&log).1 < LOG_MARGIN,
                        // The continuous backup connects after it has read its journal.
                        Part::Follower => process.is_connected(names::CLIENT_PORT),
                        Part::Operator => true,
                    }
            }))
        };
        let what = format!("the start of the {}", part.name());
        let process = if self.plan.is_long {
            wait::closely(&what, look).await?
        } else {
            wait::until(&what, look).await?
        };
        if part == Part::Operator {
            self.place.operator()?.leading().await?;
        }
        Ok((part, process.age()?, process.peak()?))
    }

    /// Returns the peak memory of the Jobs that run `rivven-backup` during `work`. Memory is
    /// sampled, so a peak at the very end of a Job is missed.
    async fn peak_of_jobs(&self, work: impl Future<Output = Result<()>>) -> Result<u64> {
        let cluster = self.place.api::<RivvenCluster>().get("x").await?;
        let (uid, peak) = (cluster.uid().unwrap_or_default(), Cell::new(0));
        let sample = async {
            let mut ticks = tokio::time::interval(Duration::from_millis(200));
            loop {
                ticks.tick().await;
                let jobs = Process::running(Part::Follower.program())
                    .filter(|job| job.has("environ", &uid) && !job.has("cmdline", "follow"));
                let peaks = jobs.filter_map(|job| job.peak().ok());
                peak.set(peaks.fold(peak.get(), u64::max));
            }
        };
        tokio::select! { done = work => done?, () = sample => {} }
        // A Job that ran out of memory may succeed on retry, so check for that explicitly.
        self.check_memory().await?;
        let peak = peak.get();
        ensure!(
            peak <= JOB_MEMORY,
            "a Job of the backup took {}",
            Unit::Bytes.show(peak)
        );
        Ok(peak)
    }

    /// Runs the scheduled backup until the backup's retention has deleted the journal.
    pub async fn run_backups(&self, figures: &mut Figures) -> Result<()> {
        // The first run keeps the journal, because only the journal has the expired records.
        let twice = self
            .place
            .shell("kubectl rivven backup x; kubectl rivven backup x");
        let peak = self.peak_of_jobs(async { twice.await.map(drop) }).await?;
        let name = ("backup", "peak memory of scheduled runs");
        figures.add(name, Unit::Bytes, peak, None);
        let (count, bytes) = files(&self.folder("archive").await?);
        let name = ("backup", "archive after two runs");
        figures.add(name, Unit::Bytes, bytes, Some(ARCHIVE_MARGIN));
        let name = ("backup", "files after two runs");
        figures.add(name, Unit::Count, count, Some(FILES_MARGIN));
        let (_, time, _) = self.restart(Part::Follower).await?;
        let name = ("backup", "time to start after two runs");
        figures.add(name, Unit::Milliseconds, time, self.start_margin());
        self.report("two scheduled backups have run");
        Ok(())
    }

    /// Deletes the broker's volume, waits for the rebuild, and acknowledges the rebuild.
    pub async fn rebuild(&self, figures: &mut Figures) -> Result<()> {
        let place = &self.place;
        self.saved_until(Instant::now()).await?;
        let (old, _) = Part::Broker.running(place).await?;
        let delete = format!("kubectl delete --wait=false pvc/{CLAIM} pod/{BROKER}");
        place.shell(&delete).await?;
        // The broker may have exited already.
        let _ = broker::kill(place, BROKER).await;
        self.report("the volume is lost");
        let rebuilt = async {
            let is_new = |pod: Option<Pod>| pod.filter(|pod| pod.uid() != old.uid()).map(drop);
            let is_rebuilt = |cluster: Option<RivvenCluster>| {
                let status = cluster?.status?;
                let mut lost = status
                    .conditions
                    .iter()
                    .filter(|it| it.type_ == "RecordsLost");
                let has_lost = lost.any(|it| it.status == "True");
                (has_lost && status.phase == Some(Phase::Ready)).then_some(())
            };
            wait::watched("the rebuild", &place.api(), "x", is_rebuilt).await?;
            wait::watched("a new pod", &place.api(), BROKER, is_new).await
        };
        let peak = self.peak_of_jobs(rebuilt).await?;
        figures.add(
            ("backup", "peak memory of the rebuild"),
            Unit::Bytes,
            peak,
            None,
        );
        self.add_volume(figures, REBUILT).await?;
        self.publish(0).await?;
        self.check("the rebuild").await?;

        place
            .shell("kubectl rivven confirm cluster/x RecordsLost")
            .await?;
        let prunes = "kubectl get cronjob rivven-backup-x -o jsonpath={..args} | grep -q keep-last";
        wait::until("a schedule that prunes again", || async {
            Ok(place.shell(prunes).await.ok().map(drop))
        })
        .await
    }
}
