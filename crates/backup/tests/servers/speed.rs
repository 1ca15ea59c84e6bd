//! How long a rebuild takes, beside plain copies with a sync.
//!
//! `RIVVEN_RESTORE_MB=10000` sets the size of the records. It needs a little more than twice that on the disk.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use chrono::Utc;
use fastrand::Rng;
use rivven_backup::format::Record;
use rivven_backup::format::avro::Writer;
use rivven_backup::format::point::{File, Groups, Partition, Point, Topic, sha256};
use rivven_test_support::bounds;
use rivven_test_support::process::output;
use rivven_test_support::servers::python;
use tempfile::{TempDir, tempdir};

use crate::cli::{PROGRAM, Site};
use crate::made::files;
use crate::made::{add_with_groups, orders, record};

const PARTITIONS: u32 = 12;
const VALUE: usize = 1000;
/// As `create` writes them.
const FILE: usize = 8 << 20;
/// Three quarters of the default limit of a Job.
const MOST_MIB: f64 = 96.0;

/// Drops a folder from the page cache, runs a program, and prints its seconds, CPU seconds and MiB.
const MEASURE: &str = r"
import os, resource, subprocess, sys, time
for folder, _, names in os.walk(sys.argv[1]):
    for name in names:
        with open(os.path.join(folder, name)) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
began = time.monotonic()
subprocess.run(sys.argv[2:], check=True, stdout=subprocess.DEVNULL)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print([time.monotonic() - began, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024])
";

struct Measured {
    seconds: f64,
    cpu: f64,
    mib: f64,
    written: u64,
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (megabytes, seconds, cpu) = (self.written / 1_000_000, self.seconds, self.cpu);
        write!(f, "{megabytes} MB in {seconds:.2} s ({cpu:.2} CPU s)")
    }
}

/// Runs a command that reads the folder `$1` and writes the folder `$2`.
fn measure(command: &str, from: &Path) -> (Measured, TempDir) {
    let (to, mut python) = (tempdir().unwrap(), Command::new(python()));
    python.args(["-c", MEASURE]).arg(from);
    python.args(["sh", "-c", command, PROGRAM]);
    let printed = output(python.args([from, to.path()]));
    let [seconds, cpu, mib] = serde_json::from_str(&printed).unwrap();
    let files = files(to.path(), "").into_iter();
    let written = files.map(|file| file.metadata().unwrap().len()).sum();
    (
        Measured {
            seconds,
            cpu,
            mib,
            written,
        },
        to,
    )
}

fn copy(folder: &Path) -> Measured {
    let command = r#"cp -r --reflink=never "$1" "$2" && find "$2" -exec sync {} +"#;
    measure(command, folder).0
}

fn rebuild(site: &Site) -> (Measured, TempDir) {
    let command = r#""$0" restore --rebuild --source "$1" --volume "$2""#;
    measure(command, site.path())
}

fn json(random: &mut Rng) -> Bytes {
    let mut text = format!(r#"{{"order":"{:032x}","items":["#, random.u128(..));
    while text.len() < VALUE {
        let (article, count, cents) = (random.u16(..), random.u8(1..10), random.u16(..));
        let status = ["reserved", "packed", "shipped"][random.usize(..3)];
        write!(text, r#"{{"article":"A-{article}","quantity":{count},"cents":{cents},"currency":"EUR","status":"{status}"}},"#).unwrap();
    }
    text.truncate(VALUE);
    text.into()
}

fn random_bytes(random: &mut Rng) -> Bytes {
    let mut bytes = vec![0; VALUE];
    random.fill(&mut bytes);
    bytes.into()
}

/// An archive whose partitions all have the same records, so that they are compressed only once.
async fn archive_of(value: fn(&mut Rng) -> Bytes) -> Site {
    let wanted = std::env::var("RIVVEN_RESTORE_MB");
    let megabytes: u64 = wanted.map_or(bounds::limit(1000, 24), |size| size.parse().unwrap());
    let records = megabytes * 1_000_000 / VALUE as u64 / u64::from(PARTITIONS);
    let (site, mut random) = (Site::anonymous(), Rng::with_seed(1));
    let (archive, mut partition) = (site.archive(), Partition::default());
    while partition.end < records {
        let (mut writer, from) = (Writer::new(&[], 1), partition.end);
        while partition.end < records && writer.size() < FILE {
            let record = Record {
                value: value(&mut random),
                ..record(partition.end)
            };
            writer.add(&record).unwrap();
            partition.end += 1;
        }
        let content = writer.finish().unwrap();
        let file = File {
            from,
            next: partition.end,
            records: partition.end - from,
            timestamp: record(partition.end - 1).timestamp,
            sha256: sha256(&content),
        };
        for number in 0..PARTITIONS {
            let saved = archive.save(("orders", number), 0, &file, content.clone());
            saved.await.unwrap();
        }
        partition.records += file.records;
        partition.bytes += content.len() as u64;
        partition.files.push(file);
    }
    let topic = Topic {
        config: BTreeMap::new(),
        partitions: vec![partition; PARTITIONS as usize],
    };
    let mut point = Point {
        time: Utc::now(),
        topics: [("orders".to_owned(), topic)].into(),
        groups: Groups::new(),
    };
    archive.add_point(&mut point).await.unwrap();
    site
}

fn compare_with_copies(what: &str, site: Site) {
    let of_archive = copy(site.path());
    let (rebuilt, volume) = rebuild(&site);
    drop(site);
    let of_volume = copy(volume.path());
    println!("{what}: rebuild of {rebuilt}, with {:.0} MiB", rebuilt.mib);
    for (name, copy) in [("volume", &of_volume), ("archive", &of_archive)] {
        let ratio = rebuilt.seconds / copy.seconds;
        println!("  {ratio:.2} times the copy of the {name}, {copy}");
    }
    assert!(rebuilt.mib < MOST_MIB);
    // On a busy machine, any one sync can take longer than all the rest.
    assert!(!bounds::are_exact() || rebuilt.seconds < 2.0 * of_volume.seconds);
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn rebuild_of_json() {
        compare_with_copies("JSON", archive_of(json).await);
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_largest_records_are_restored_in_bounded_memory() {
        let mut noise = vec![0; 10_000_000];
        Rng::with_seed(1).fill(&mut noise);
        // Some fill a file each, and the others show their size only when they are unpacked.
        let values = [Bytes::from(noise), Bytes::from(vec![b'x'; 10_000_000])];
        let large = |offset| Record {
            value: values[offset as usize / 9].clone(),
            ..record(offset)
        };
        let (site, topics) = (Site::anonymous(), orders((0..18).map(large)));
        add_with_groups(&site.archive(), &topics, Groups::new(), 1, Utc::now()).await;
        let (rebuilt, _) = rebuild(&site);
        println!("rebuild of {rebuilt}, with {:.0} MiB", rebuilt.mib);
        assert!(rebuilt.written > 180_000_000 && rebuilt.mib < MOST_MIB);
    }

    #[tokio::test]
    async fn rebuild_of_random_bytes() {
        compare_with_copies("random bytes", archive_of(random_bytes).await);
    }

    #[tokio::test]
    async fn rebuild_of_a_journal() {
        let broker = archive_of(json).await.restored("").await;
        let site = Site::with(&[]).await;
        let follower = site.follow(&broker.address, 1).await;
        follower.has_saved().await;
        follower.stop().await;
        drop(broker);
        compare_with_copies("JSON in the journal", site);
    }
}
