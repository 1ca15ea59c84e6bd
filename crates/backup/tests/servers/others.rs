//! With programs that others wrote: an S3 server, a reader of Avro files, and the published client as
//! the measure of how fast records can be read at all.

use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use rivven_backup::archive::Archive;
use rivven_backup::format::Record;
use rivven_backup::format::point::sha256;
use rivven_test_support::bounds;
use rivven_test_support::process::{Process, Signal, address, output};
use rivven_test_support::servers::python;
use rivven_test_support::wait::until;
use rivven_test_support::wire::append;
use tempfile::tempdir;
use tokio::process::Command;
use tokio::time::sleep;

use crate::broker::{Everything, Released};
use crate::bucket;
use crate::cli::{PROGRAM, Site};
use crate::made::{noise, record, records};

/// Reads an archive in a bucket, and prints a line for each partition.
const READER: &str = r#"
import boto3, collections, fastavro, hashlib, io, os
s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
files = collections.defaultdict(list)
for page in s3.get_paginator("list_objects_v2").paginate(Bucket="backups", Prefix="orders/data/"):
    for file in page["Contents"]:
        topic, partition, epoch, name = file["Key"].split("/")[2:]
        files[topic, int(partition)].append((int(name.split("-")[0]), file["Key"]))
for (topic, partition), keys in sorted(files.items()):
    count, digest = 0, hashlib.sha256()
    for _, key in sorted(keys):
        body = s3.get_object(Bucket="backups", Key=key)["Body"].read()
        for r in fastavro.reader(io.BytesIO(body)):
            headers = ",".join(h["name"] + "=" + h["value"].hex() for h in r["headers"])
            key = "-" if r["key"] is None else r["key"].hex()
            time = round(r["timestamp"].timestamp() * 1000)
            digest.update(f"{r['offset']} {time} {key} {r['value'].hex()} {headers}\n".encode())
            count += 1
    print(topic, partition, count, digest.hexdigest())
"#;

/// Runs a program, and prints how many KiB of memory it had at most.
const MEASURE: &str = r"
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
";

/// Starts Moto's S3 on loopback, and returns an archive in it.
async fn moto() -> (Process, Site) {
    let address = address();
    let mut command = std::process::Command::new(python());
    command.args([
        "-m",
        "moto.server",
        "-H",
        &address.ip().to_string(),
        "-p",
        &address.port().to_string(),
    ]);
    let process = Process::start(command, Signal::KILL);
    let mut site = Site::anonymous().in_bucket(bucket::URL, Vec::new());
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_ENDPOINT_URL", &format!("http://{address}")),
        ("AWS_ALLOW_HTTP", "true"),
    ] {
        site.set(name, value);
    }
    until("Moto", async || TcpStream::connect(address).ok()).await;
    let create = "import boto3, os; boto3.client('s3', endpoint_url=os.environ['AWS_ENDPOINT_URL']).create_bucket(Bucket='backups')";
    run_python(&site, create);
    (process, site)
}

fn run_python(site: &Site, script: &str) -> String {
    let mut command = std::process::Command::new(python());
    output(
        command
            .args(["-c", script])
            .env_clear()
            .envs(site.variables.clone()),
    )
}

/// What [`READER`] prints of the same records.
fn digests(everything: &Everything) -> String {
    let line = |record: &Record| {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| format!("{name}={}", hex::encode(value)));
        let headers = headers.collect::<Vec<_>>().join(",");
        let key = record.key.as_ref().map_or("-".to_owned(), hex::encode);
        let Record {
            offset, timestamp, ..
        } = record;
        format!(
            "{offset} {timestamp} {key} {} {headers}\n",
            hex::encode(&record.value)
        )
    };
    let partitions = everything.iter().map(|((topic, partition), (_, records))| {
        let text: String = records.iter().map(line).collect();
        format!(
            "{topic} {partition} {} {}\n",
            records.len(),
            sha256(text.as_bytes())
        )
    });
    partitions.collect()
}

#[tokio::test]
async fn another_server_keeps_it_and_another_reader_reads_it() {
    let (_server, site) = moto().await;
    let topics = [
        ("orders", vec![records(0..3000), records(0..500)]),
        ("audit", vec![records(7..880), (0..20).map(noise).collect()]),
    ];
    let broker = Released::with(&topics).await;
    let create = site.creation(&broker.address);
    // Each run is killed at another moment; whichever it is, the next one goes on.
    for after in [30, 60, 90, 120, 150] {
        let mut run = site.spawn(&create);
        sleep(Duration::from_millis(after)).await;
        run.kill();
    }
    site.run(&create).await.prints("4393 records");
    let there = broker.everything().await;
    assert_eq!(run_python(&site, READER), digests(&there).trim());

    site.read("verify").await.prints("all as they were written");
    let second = site.restored("").await;
    assert!(second.everything().await == there);
}

/// The memory that a backup may take. Each topic in these tests is larger.
fn max_kib() -> u64 {
    bounds::limit(64, 96) * 1024
}

/// How many KiB it takes at most to save all of a broker.
async fn memory_to_save(broker: &Released, output: &Path) -> u64 {
    let mut command = Command::new(python());
    command.args([
        "-c",
        MEASURE,
        PROGRAM,
        "create",
        "--broker",
        &broker.address,
    ]);
    let output = command.arg("--output").arg(output).output().await.unwrap();
    let kib = String::from_utf8(output.stdout).unwrap();
    kib.trim().parse().unwrap()
}

/// How long a client that writes one record after another waits for each, in order, until `end`.
async fn waits(broker: &Released, end: impl Future<Output = ()>) -> Vec<Duration> {
    let (mut client, mut waits) = (broker.client().await, Vec::new());
    let writing = async {
        loop {
            let began = Instant::now();
            append(&mut client, "live", 0, "record").await.unwrap();
            waits.push(began.elapsed());
        }
    };
    tokio::select! {
        () = end => {}
        () = writing => {}
    }
    waits.sort();
    waits
}

mod long {
    use super::*;

    /// Whether freed memory is used again depends on the layout of the heap, so one run proves little.
    #[tokio::test]
    async fn a_thousand_partitions_take_half_the_memory_of_a_pod() {
        let names: Vec<_> = (0..20).map(|topic| format!("orders-{topic}")).collect();
        let topics = names
            .iter()
            .map(|name| (name.as_str(), vec![vec![record(1)]; 50]));
        let broker = Released::with(&topics.collect::<Vec<_>>()).await;
        for _ in 0..10 {
            let kib = memory_to_save(&broker, tempdir().unwrap().path()).await;
            assert!(kib <= 64 << 10, "{kib} KiB");
        }
    }

    mod benchmark {
        use super::*;

        #[tokio::test]
        async fn backup_throughput_is_near_read_throughput_with_bounded_memory() {
            let output = tempdir().unwrap();
            let large = |offset| Record {
                value: format!("{offset} ").repeat(150).into(),
                ..record(offset)
            };
            let broker =
                Released::with(&[("orders", vec![(0..60_000).map(large).collect(); 2])]).await;
            // Both once before: the broker has read its files then.
            let bare = async || {
                let began = Instant::now();
                let read = broker.everything().await;
                let took = began.elapsed();
                assert_eq!(
                    read.values().map(|(_, all)| all.len()).sum::<usize>(),
                    120_000
                );
                took
            };
            bare().await;
            let bare = bare().await;
            let began = Instant::now();
            let kib = memory_to_save(&broker, output.path()).await;
            let saved = began.elapsed();
            let ratio = bare.as_secs_f64() / saved.as_secs_f64();
            println!(
                "120000 records of some 900 bytes: read by the published client in {bare:.2?}, saved in {saved:.2?}, {ratio:.2} of the rate, with {kib} KiB"
            );
            assert!(kib < max_kib(), "{kib} KiB");
            assert!(ratio > bounds::limit(0.5, 0.1), "{ratio:.2}");
        }

        /// `RIVVEN_BACKUP_TOPICS=100` saves more than ten gigabytes.
        #[tokio::test]
        async fn large_backup_has_bounded_memory_and_does_not_starve_clients() {
            let topics =
                std::env::var("RIVVEN_BACKUP_TOPICS").map_or(2, |topics| topics.parse().unwrap());
            let output = tempdir().unwrap();
            let records: Vec<_> = (0..5200).map(noise).collect();
            let names: Vec<_> = (0..topics).map(|topic| format!("orders-{topic}")).collect();
            let made: Vec<_> = names
                .iter()
                .map(|name| (name.as_str(), vec![records.clone()]))
                .collect();
            let broker = Released::with(&made).await;
            drop(made);
            broker.create_topic("live", 1).await;
            let quiet = waits(&broker, sleep(Duration::from_secs(5))).await;
            let mut kib = 0;
            let saving = async { kib = memory_to_save(&broker, output.path()).await };
            let beside = waits(&broker, saving).await;
            let saved = Archive::open(output.path().to_str().unwrap()).unwrap();
            let point = saved.point(None).await.unwrap();
            let bytes = point.topics.values().flat_map(|topic| &topic.partitions);
            let bytes: u64 = bytes.map(|partition| partition.bytes).sum();
            println!(
                "{topics} topics of 5200 records, {bytes} bytes in files: saved with {kib} KiB"
            );
            let [median, late] = [50, 99].map(|percent| {
                let at = |waits: &[Duration]| waits[waits.len() * percent / 100];
                println!(
                    "{percent} % of the writes waited at most {:.2?} before, {:.2?} meanwhile",
                    at(&quiet),
                    at(&beside)
                );
                at(&beside).as_secs_f64() / at(&quiet).as_secs_f64()
            });
            println!("{median:.2} and {late:.2} times as long");
            assert!(
                median < bounds::limit(4.0, 40.0),
                "a backup keeps others waiting"
            );
            assert_eq!(point.topics.len(), topics + 1);
            assert!(bytes > topics as u64 * 100_000_000, "{bytes}");
            assert!(kib < max_kib(), "{kib} KiB");
        }
    }
}
