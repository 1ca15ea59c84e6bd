//! The check and the launcher refuse a blank volume only if the cluster has had records.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::files::{ONE_SEGMENT, Volume};
use crate::support::pod::PROGRAM;

/// Returns the exit codes of the check and of the launcher.
fn exit_codes(data: &Path, expectation: &Path) -> [Option<i32>; 2] {
    [&["check"][..], &["launch", "true"]].map(|words| {
        let mut command = Command::new(PROGRAM);
        command
            .arg(words[0])
            .arg("--data-dir")
            .arg(data)
            .args(&words[1..]);
        command.env("RIVVEN_EXPECTS_RECORDS_FILE", expectation);
        command.output().unwrap().status.code()
    })
}

#[tokio::test]
async fn no_broker_starts_on_a_volume_without_a_partition_while_records_are_expected() {
    let (volume, config) = (Volume::new(ONE_SEGMENT), tempfile::tempdir().unwrap());
    let expectation = config.path().join("expects-records");
    // The file system and the kubelet create these on a blank disk.
    for folder in ["lost+found", "wal", ".proxy", ".removed/partition-0"] {
        fs::create_dir_all(volume.file(folder)).unwrap();
    }
    fs::write(&expectation, "true").unwrap();
    assert_eq!(exit_codes(volume.path(), &expectation), [Some(66); 2]);

    for unknown_or_not in ["false", ""] {
        fs::write(&expectation, unknown_or_not).unwrap();
        assert_eq!(exit_codes(volume.path(), &expectation), [Some(0); 2]);
    }
    fs::remove_file(&expectation).unwrap();
    assert_eq!(exit_codes(volume.path(), &expectation), [Some(0); 2]);

    fs::write(&expectation, "true").unwrap();
    volume.append(1, b"record").await;
    assert_eq!(exit_codes(volume.path(), &expectation), [Some(0); 2]);
}
