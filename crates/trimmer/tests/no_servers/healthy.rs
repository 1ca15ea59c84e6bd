//! Volumes that the check must neither change nor report.

use std::fs;

use crate::support::files::{INDEX, Volume};
use crate::support::pod::assert_left_alone;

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

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_check_reads_only_the_end_of_a_large_segment_and_needs_little_memory() {
    use std::process::Command;

    use rivven_test_support::process::output;

    use crate::support::files::ONE_SEGMENT;
    use crate::support::pod::PROGRAM;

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
