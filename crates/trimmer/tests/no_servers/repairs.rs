//! States that a power cut can leave, written directly into the files.

use std::fs;
use std::process::Command;

use fastrand::Rng;
use rivven_test_support::depth;
use rivven_test_support::process::output;
use rivven_test_support::seed::seed;

use crate::support::files::written;
use crate::support::files::{
    INDEX, LOG, ONE_SEGMENT, Volume, length, overwrite, resize, snapshot, zero,
};
use crate::support::pod::{PROGRAM, Pod, Summary, check, repair};

#[tokio::test]
async fn whichever_sectors_are_lost_every_intact_record_can_be_read() {
    let cases = depth::size(150, 1000, 3000);
    let mut rng = Rng::with_seed(seed(cases));
    for _ in 0..cases {
        let (volume, mut positions) = (Volume::new(ONE_SEGMENT), Vec::new());
        for _ in 0..3 {
            let mut value = vec![0; rng.usize(..6000) >> rng.u8(..6)];
            if rng.bool() {
                rng.fill(&mut value);
            }
            positions.extend(volume.append(rng.u64(1..20), &value).await);
        }
        positions.push(length(&volume.file(LOG)));
        let before = fs::read(volume.file(LOG)).unwrap();
        for (file, sector) in [(volume.file(LOG), 512), (volume.file(INDEX), 4)] {
            let end = length(&file);
            for _ in 0..rng.u8(..4) {
                let start = rng.u64(..=end / sector) * sector;
                zero(&file, start..start + sector * rng.u64(1..16));
            }
            resize(&file, rng.u64(..2 * end).min(end));
        }
        let after = fs::read(volume.file(LOG)).unwrap();
        let intact = (0..)
            .zip(positions.array_windows())
            .filter_map(|(offset, bounds)| {
                let [start, end] = bounds.map(|bound| usize::try_from(bound).unwrap());
                (after.get(start..end) == before.get(start..end)).then_some(offset)
            });
        repair(volume.path());
        assert_eq!(check(volume.path()), Summary::default());
        volume.assert_has(intact).await;
    }
}

#[tokio::test]
async fn what_is_removed_is_kept() {
    let (volume, positions) = written().await;
    resize(&volume.file(LOG), positions[30] + 700);
    let before = snapshot(volume.path());
    let repaired = repair(volume.path());
    assert!(
        repaired.contains("removed 700 bytes of incomplete records from offset 30"),
        "{repaired}"
    );
    let copies = snapshot(repaired.rsplit_once(' ').unwrap().1.as_ref());
    assert_eq!(copies.len(), 2);
    for ((file, content), copy) in before.into_iter().zip(copies.into_values()) {
        assert!([fs::read(file).unwrap(), copy].concat() == content);
    }
}

#[tokio::test]
async fn records_inside_the_value_of_an_incomplete_record_do_not_count() {
    let (volume, _) = written().await;
    let copy = fs::read(volume.file(LOG)).unwrap();
    let position = volume.append(1, &copy).await[0];
    resize(&volume.file(LOG), position + 2000);
    repair(volume.path());
    volume.assert_has(0..40).await;
}

#[tokio::test]
async fn a_wrong_length_costs_only_its_own_record() {
    let (volume, positions) = written().await;
    overwrite(&volume.file(LOG), positions[10] + 4, &[1]);
    assert!(repair(volume.path()).contains("in place of offsets 10 to 10"));
    volume.assert_has((0..10).chain(11..40)).await;
}

#[tokio::test]
async fn an_interrupted_compaction_loses_nothing_then_or_later() {
    for (has_renamed_log, is_launched) in
        [(false, false), (true, false), (false, true), (true, true)]
    {
        let volume = Volume::new(40_000);
        volume.append(40, &[1; 1500]).await;
        let old = snapshot(volume.path());
        let (mut log, _) = volume.start().await;
        log.compact().await.unwrap();
        let mut records = log.read(0, 1 << 20).await.unwrap();
        records.extend(
            log.read(records.last().unwrap().offset + 1, 1 << 20)
                .await
                .unwrap(),
        );

        let folder = volume.file(LOG).with_file_name(".compacting");
        fs::create_dir(&folder).unwrap();
        for name in &[LOG, INDEX][has_renamed_log.into()..] {
            let file = volume.file(name);
            let unfinished = folder.join(file.file_name().unwrap());
            fs::rename(&file, &unfinished).unwrap();
            resize(&unfinished, 24);
            fs::write(&file, &old[&file]).unwrap();
        }
        let said = if is_launched {
            let mut launcher = Command::new(PROGRAM);
            output(
                launcher
                    .args(["launch", "true"])
                    .env("RIVVEN_DATA_DIR", volume.path()),
            )
        } else {
            let of_earlier_release = volume.file(".removed/orders/partition-0/.compacting.17");
            fs::create_dir_all(&of_earlier_release).unwrap();
            fs::write(of_earlier_release.join("0.log"), "copy").unwrap();
            repair(volume.path())
        };
        assert!(said.contains("unfinished compaction"));
        let files = snapshot(volume.path());
        assert!(
            !files
                .keys()
                .any(|it| it.to_string_lossy().contains(".compacting"))
        );
        volume.start().await.0.compact().await.unwrap();
        volume
            .assert_has(records.iter().map(|record| record.offset))
            .await;
    }
}

#[tokio::test]
async fn reused_offsets_in_an_older_segment_are_reported_until_it_expires() {
    let volume = Volume::new(100_000);
    let positions = volume.append(40, &[1; 1500]).await;
    zero(&volume.file(LOG), positions[30]..length(&volume.file(LOG)));
    volume.append(200, &[2; 1500]).await;
    let Summary { damaged, .. } = check(volume.path());
    assert!(damaged.contains("from offset 29 to 0"), "{damaged}");
    volume.append(200, &[3; 1500]).await;
    assert_eq!(
        check(volume.path()),
        Summary {
            damaged,
            ..Summary::default()
        }
    );
    volume.start().await.0.truncate_before(100).unwrap();
    assert_eq!(check(volume.path()), Summary::default());
}

#[tokio::test]
async fn what_cannot_be_checked_is_reported_and_stays_as_it_is() {
    let (volume, positions) = written().await;
    assert!(
        check(&volume.file("missing"))
            .failed
            .contains("No such file")
    );

    resize(&volume.file(LOG), positions[30] + 700);
    let trimmer = Pod::new(volume.path()).trimmer().await;
    assert!(check(volume.path()).failed.contains("a running pod"));
    assert_eq!(length(&volume.file(LOG)), positions[30] + 700);
    drop(trimmer);

    let other = volume.file(&LOG.replace("partition-0", "partition-1"));
    fs::create_dir(other.parent().unwrap()).unwrap();
    fs::write(&other, [b'x'; 100]).unwrap();
    assert!(
        check(volume.path())
            .failed
            .starts_with("orders/1: segment 0: it does not have the format")
    );
    assert_eq!(length(&other), 100);
    volume.assert_has(0..30).await;
}
