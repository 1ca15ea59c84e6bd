//! The check of a volume that an earlier release has left.

use std::fs;

use serde_json::Value;

use crate::stored_volume::{WITH_DELETIONS, WITH_TRANSACTIONS, copy};
use crate::support::files::snapshot;
use crate::support::pod::{Summary, assert_left_alone, check};

#[test]
fn the_check_brings_back_a_topic_that_was_set_aside_and_changes_nothing_else() {
    let volume = copy(WITH_TRANSACTIONS);
    let (data, list) = (volume.path(), volume.path().join("topic_metadata.json"));
    let topics = || serde_json::from_slice::<Vec<Value>>(&fs::read(&list).unwrap()).unwrap();
    let stored = topics();
    // The broker drops a topic that is set aside at the next change of its list. Then only the mark has its entry.
    let others: Vec<_> = stored.iter().filter(|it| it["name"] != "wide").collect();
    fs::write(&list, serde_json::to_vec(&others).unwrap()).unwrap();
    let mut before = snapshot(data);

    assert_eq!(check(data), Summary::default());
    let restored = topics();
    assert!(restored.len() == 3 && stored.iter().all(|it| restored.contains(it)));
    let mark = data.join("wide/partition-0/18446744073709551615.log");
    before.remove(&mark.join("topic.json")).unwrap();
    before.insert(list.clone(), fs::read(&list).unwrap());
    assert!(snapshot(data) == before);
    assert_left_alone(data);
}

#[test]
fn the_check_leaves_stored_deletions_and_waits_alone() {
    assert_left_alone(copy(WITH_DELETIONS).path());
}
