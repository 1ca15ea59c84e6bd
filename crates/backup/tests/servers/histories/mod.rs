//! In any history, the newest restore equals the broker after each run, and three rules hold:
//!
//! 1. A restore to a time has all that the broker had at the time that it reports, or names what it lacks.
//! 2. Each loss is reported once, and only if it happened.
//! 3. Once the faults end, runs succeed and prune again.
//!
//! The released broker compacts a minute after its start. So histories run side by side, and each has
//! events before and after that compaction.

mod events;
mod history;
mod store;
mod truth;

use std::collections::BTreeMap;

use fastrand::Rng;
use futures::{StreamExt, stream};
use rivven_test_support::seed::seed;

use self::history::{History, Kind};

const SIDE_BY_SIDE: usize = 20;

/// `RIVVEN_HISTORIES` selects some of them by their numbers, which commas separate.
async fn check_histories(count: u32) {
    let mut seeds = Rng::with_seed(seed(count));
    let kinds = [Kind::Ordinary, Kind::Locked, Kind::Full]
        .into_iter()
        .cycle();
    let mut cases: Vec<_> = (0..count)
        .zip(kinds)
        .map(|(number, kind)| (number, kind, seeds.u64(..)))
        .collect();
    if let Ok(selected) = std::env::var("RIVVEN_HISTORIES") {
        cases.retain(|case| selected.split(',').any(|it| it.parse() == Ok(case.0)));
    }
    let played = stream::iter(&cases).map(async |&(number, kind, seed)| {
        let mut history = History::new(kind, seed).await;
        if let Err(why) = Box::pin(history.play()).await {
            println!(
                "history {number} fails: {why}\n  {kind:?}: {}",
                history.events.join(" ")
            );
            history.count("failures");
        }
        history.counts
    });
    let (mut played, mut total) = (
        played.buffer_unordered(SIDE_BY_SIDE),
        BTreeMap::from([("failures", 0)]),
    );
    while let Some(counts) = played.next().await {
        for (what, count) in counts {
            *total.entry(what).or_default() += count;
        }
    }
    println!("{} histories: {total:?}", cases.len());
    assert!(total["failures"] == 0 && !cases.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reports_are_true_on_each_kind_of_store() {
    check_histories(3).await;
}

mod long {
    mod many_brokers {
        use rivven_test_support::depth;

        #[tokio::test(flavor = "multi_thread")]
        async fn the_reports_are_true_in_many_histories() {
            crate::histories::check_histories(depth::size(3, 20, 60)).await;
        }
    }
}
