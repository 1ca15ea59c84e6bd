//! States that a power cut can leave, written directly into the files.

use std::fs;
use std::process::Command;

use crate::support::client::Client;
use crate::support::files::written;
use crate::support::files::{LOG, ONE_SEGMENT, Volume, overwrite, resize, snapshot, zero};
use crate::support::pod::{PROGRAM, Pod, check, repair};

/// Returns the check, to be killed before its `nth` system call of one kind.
fn killed_check(volume: &Volume, call: &str, nth: u32) -> Command {
    let mut command = Command::new("strace");
    command.args([
        format!("-etrace={call}"),
        format!("-einject={call}:signal=KILL:when={nth}"),
    ]);
    command
        .args([PROGRAM, "check", "--data-dir"])
        .arg(volume.path());
    command
}

#[tokio::test]
async fn a_check_that_is_killed_at_any_point_is_finished_by_the_next() {
    for call in [
        "/^mkdir",
        "write",
        "pwrite64",
        "fsync",
        "/^rename",
        "ftruncate",
        "/^unlink",
    ] {
        for nth in 1.. {
            let (volume, positions) = written().await;
            zero(&volume.file(LOG), 0..512);
            zero(&volume.file(LOG), positions[10]..positions[15]);
            resize(&volume.file(LOG), positions[30] + 700);
            let killed = killed_check(&volume, call, nth).output().unwrap();
            repair(volume.path());
            volume.assert_has((1..10).chain(15..30)).await;
            assert!(
                snapshot(&volume.file(".removed"))
                    .values()
                    .any(|copy| copy.len() == 700)
            );
            if killed.status.code().is_some() {
                assert!(nth > 1, "{killed:?}");
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_replay_of_the_write_ahead_log_is_reported() {
    let volume = Volume::new(ONE_SEGMENT);
    let pod = Pod::new(volume.path());
    fs::remove_file(volume.file("wal/.last_replayed_lsn")).unwrap();
    let broker = pod.broker().await;
    Client::with_topic(&pod, 1)
        .await
        .publish(0, 16, 4000)
        .await
        .unwrap();
    drop(broker);
    drop(pod.broker().await);
    assert!(check(volume.path()).damaged.contains("from offset 15 to 0"));
    assert_eq!(volume.start().await.1, 16);
}

#[tokio::test]
async fn a_header_that_a_second_power_cut_has_torn_is_written_again() {
    let (volume, positions) = written().await;
    zero(&volume.file(LOG), positions[10]..positions[15]);
    killed_check(&volume, "pwrite64", 1).output().unwrap();
    overwrite(&volume.file(LOG), positions[9], b"torn");
    repair(volume.path());
    volume.assert_has((0..10).chain(15..40)).await;
}
