//! Damaged lists of topics and of offsets. They are judged by the types into which the broker parses them.

use std::collections::HashMap;
use std::fs;
use std::process::Command;

use fastrand::Rng;
use rivven_core::topic::TopicMetadata;
use rivven_test_support::depth;
use rivven_test_support::mutation::mutate;
use rivven_test_support::process::output;
use rivven_test_support::seed::seed;

use crate::support::files::{ONE_SEGMENT, Volume, snapshot};
use crate::support::pod::{PROGRAM, check};

const TOPICS: &str = "topic_metadata.json";
const OFFSETS: &str = "offsets/offsets.json";
/// A later broker may write further fields.
const SOME_TOPICS: &str =
    r#"[{"name":"a","num_partitions":3,"created_at":17,"later":"some text"}]"#;
const SOME_OFFSETS: &str = r#"{"a":{"orders":{"0":5,"1":60}},"b":{"orders":{"0":7}}}"#;

/// The broker's library keeps this type private.
type Offsets = HashMap<String, HashMap<String, HashMap<u32, u64>>>;

fn volume_with(topics: impl AsRef<[u8]>, offsets: impl AsRef<[u8]>) -> Volume {
    let volume = Volume::new(ONE_SEGMENT);
    fs::create_dir(volume.file("offsets")).unwrap();
    fs::write(volume.file(TOPICS), topics).unwrap();
    fs::write(volume.file(OFFSETS), offsets).unwrap();
    volume
}

fn is_readable(file: &str, content: &[u8]) -> bool {
    str::from_utf8(content).is_ok_and(|text| match file {
        TOPICS => serde_json::from_str::<Vec<TopicMetadata>>(text).is_ok(),
        _ => serde_json::from_str::<Offsets>(text).is_ok(),
    })
}

#[test]
fn broken_lists_of_topics_and_offsets_are_repaired_or_reported() {
    // One flipped bit turns "0" into "p".
    for offsets in ["{".to_owned(), SOME_OFFSETS.replace("\"0\"", "\"p\"") + "}"] {
        let volume = volume_with(format!("{SOME_TOPICS}{{}}]"), &offsets);
        assert!(check(volume.path()).damaged.starts_with(OFFSETS));
        let content = |file| fs::read_to_string(volume.file(file)).unwrap();
        assert_eq!(content(TOPICS), SOME_TOPICS);
        assert_eq!(content(OFFSETS), offsets);
        assert_eq!(snapshot(&volume.file(".removed")).len(), 2);
    }
}

#[test]
fn a_list_is_reported_exactly_if_the_broker_cannot_read_it_after_the_check() {
    let cases = depth::size(200, 2000, 10_000);
    let mut random = Rng::with_seed(seed(cases));
    let mut reported = 0;
    for _ in 0..cases {
        let [topics, offsets] =
            [SOME_TOPICS, SOME_OFFSETS].map(|it| mutate(it.as_bytes(), &mut random));
        let volume = volume_with(&topics, &offsets);
        let summary = check(volume.path());
        assert_eq!(summary.failed, "");
        for (file, before) in [(TOPICS, topics), (OFFSETS, offsets)] {
            let after = fs::read(volume.file(file)).unwrap();
            let case = format!("{}: {summary:?}", String::from_utf8_lossy(&before));
            let is_reported = summary.damaged.contains(file);
            assert_eq!(is_reported, !is_readable(file, &after), "{case}");
            assert_eq!(summary.repaired.contains(file), after != before, "{case}");
            if is_reported || is_readable(file, &before) {
                assert_eq!(after, before, "{case}");
            }
            reported += u32::from(is_reported);
        }
    }
    assert!(reported > cases && reported < 2 * cases, "{reported}");
}

#[test]
fn long_text_is_reported_only_if_it_is_no_utf8() {
    // Some of these characters of three bytes span two pieces, whatever power of two a piece has.
    let topics = SOME_TOPICS.replace("some text", &"€".repeat(100_000));
    let volume = volume_with(&topics, SOME_OFFSETS);
    assert_eq!(check(volume.path()).damaged, "");

    let mut topics = topics.into_bytes();
    topics[250_000] = 0xff;
    let volume = volume_with(topics, SOME_OFFSETS);
    assert!(check(volume.path()).damaged.starts_with(TOPICS));
}

/// Returns the summary of a check that runs under a limit of the shell's `ulimit`.
fn check_within(limit: &str, volume: &Volume) -> serde_json::Value {
    let result = tempfile::NamedTempFile::new().unwrap();
    output(
        Command::new("sh")
            .args([
                "-c",
                &format!(r#"ulimit {limit} && exec "$@""#),
                "sh",
                PROGRAM,
            ])
            .args(["check", "--count-files", "--data-dir"])
            .arg(volume.path())
            .arg("--result")
            .arg(result.path()),
    );
    serde_json::from_slice(&fs::read(result).unwrap()).unwrap()
}

#[test]
fn a_list_of_offsets_may_be_larger_than_the_memory_of_the_check() {
    let group = format!(r#""{}":{{"orders":{{"0":5}}}},"#, "g".repeat(1000));
    let offsets = SOME_OFFSETS.replacen('{', &format!("{{{}", group.repeat(10_000)), 1);
    let summary = check_within("-d 8192", &volume_with(SOME_TOPICS, offsets));
    let is_empty = |field: &str| summary[field].as_str().is_none_or(str::is_empty);
    assert!(is_empty("damaged") && is_empty("failed"), "{summary}");
}

#[test]
fn billions_of_partitions_are_counted_at_once() {
    let topics = SOME_TOPICS.replace(":3,", ":4000000000,");
    let summary = check_within("-t 10", &volume_with(topics, SOME_OFFSETS));
    assert_eq!(summary["files"]["segments"], 4_000_000_000_u64, "{summary}");
}
