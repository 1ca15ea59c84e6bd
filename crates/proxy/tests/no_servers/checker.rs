//! The checker of the campaigns' histories.

use crate::history::check;

#[test]
fn the_checker_finds_each_kind_of_fault() {
    let both = "p sent t/k/1\np sent t/k/2\np acked t/k/1 t/k/2\nc read t/k/1 t/k/2\n";
    let compacted = &both.replace("t/", "prices/");
    for (history, logs, expected) in [
        (both, "t/k/1 t/k/2 t/k/1", ""),
        (both, "t/k/2", "lost"),
        (compacted, "prices/k/2", ""),
        (compacted, "prices/k/1", "lost"),
        (both, "t/k/2 t/k/1", "out of order"),
        (both, "t/k/1,t/k/2", "out of order"),
        ("p open t/k/1\n", "t/k/1", "uncommitted"),
        ("p sent t/k/1 t/k/2\n", "t/k/1", "partly committed"),
        ("p sent t/k/1\np acked t/k/1\n", "t/k/1", "not delivered"),
    ] {
        let logs = logs
            .split(',')
            .map(|log| log.split(' ').map(Into::into).collect());
        assert_eq!(
            check(history, &logs.collect())
                .into_keys()
                .collect::<String>(),
            expected
        );
    }
}
