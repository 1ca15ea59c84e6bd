//! Volumes that the check must neither change nor report.

use std::fs;
use std::path::Path;
use std::process::Command;

use rivven_test_support::process::{data_directory, output};

use crate::support::client::Client;
use crate::support::files::{INDEX, ONE_SEGMENT, Volume, snapshot};
use crate::support::pod::{PROGRAM, Pod, Summary, check};

#[track_caller]
fn assert_left_alone(data: &Path) {
    let before = snapshot(data);
    assert_eq!(check(data), Summary::default());
    assert!(snapshot(data) == before);
}

#[tokio::test]
async fn new_compacted_and_expired_volumes_are_left_alone() {
    let volume = Volume::new(20_000);
    assert_left_alone(volume.path());
    volume.start().await;
    assert_left_alone(volume.path());
    // With one record each, some segments are empty after the compaction.
    volume.append(4, &vec![0; 30_000]).await;
    volume.append(100, &[0; 1000]).await;
    assert_left_alone(volume.path());
    assert!(volume.start().await.0.compact().await.unwrap() > 0);
    assert_left_alone(volume.path());
    assert!(volume.start().await.0.truncate_before(50).unwrap() > 0);
    assert_left_alone(volume.path());
    // A power cut while a segment is deleted, and while one is created.
    fs::write(volume.file(INDEX), [0; 12]).unwrap();
    fs::write(
        volume.file("orders/partition-0/00000000000000000104.log"),
        [],
    )
    .unwrap();
    assert_left_alone(volume.path());
}

#[tokio::test]
async fn restored_and_rebuilt_volumes_are_left_alone() {
    let (volume, archive) = (Volume::new(20_000), data_directory());
    volume.append(100, &[1; 1000]).await;
    volume.start().await.0.compact().await.unwrap();
    let backup = |arguments: &str| {
        let mut command = Command::new(Path::new(PROGRAM).with_file_name("rivven-backup"));
        output(
            command
                .arg("--cluster-uid=test")
                .args(arguments.split_whitespace())
                .arg(archive.path()),
        );
    };
    let pod = Pod::new(volume.path());
    let _broker = pod.broker().await;
    Client::new(&pod).await.delete_before(0, 30).await.unwrap();
    backup(&format!("create --broker={} --output", pod.address()));
    for flag in ["", "--rebuild"] {
        let data = data_directory();
        backup(&format!(
            "restore {flag} --volume={} --source",
            data.path().display()
        ));
        assert_left_alone(data.path());
        let pod = Pod::new(data.path());
        for _ in 0..2 {
            let broker = pod.broker().await;
            Client::new(&pod).await.publish(0, 16, 4000).await.unwrap();
            drop(broker);
            assert_left_alone(data.path());
        }
    }
}

#[tokio::test]
async fn the_check_reads_only_the_end_of_a_large_segment_and_needs_little_memory() {
    let volume = Volume::new(ONE_SEGMENT);
    volume.append(80, &vec![1; 1 << 20]).await;
    // A process inherits the counters of the children that it has waited for.
    let script = r#"ulimit -d 8192; "$0" check --data-dir "$1"; grep rchar /proc/$$/io"#;
    let printed = output(
        Command::new("sh")
            .args(["-c", script, PROGRAM])
            .arg(volume.path()),
    );
    let bytes: u64 = printed
        .strip_prefix("{}\nrchar: ")
        .unwrap()
        .parse()
        .unwrap();
    assert!((32..40).contains(&(bytes >> 20)), "{bytes}");
}
