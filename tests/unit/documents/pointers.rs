//! The pages that only keep an address alive, because a message or alert of a released build names it.

use super::links::resolves;
use super::pages::manual;

/// Each such page, with the anchors that are named.
const NAMED: [(&str, &str); 10] = [
    (
        "backup",
        "records-that-are-missing rebuild-a-lost-volume recover-from-a-disaster restore-kubernetes-objects",
    ),
    ("cdc", "when-changes-are-lost"),
    ("clustering", ""),
    ("clusters", "retention the-write-ahead-log"),
    ("connectors", "choose-a-worker sinks-that-lose-records"),
    ("install", "namespaces-that-cannot-be-read"),
    ("logins", "when-something-fails"),
    (
        "monitoring",
        "disk-usage a-backup-is-missing a-broker-is-down a-disk-fills a-restart-is-advised consumers-are-behind something-is-refused-or-waits the-operator-is-down",
    ),
    (
        "operations",
        "a-disk-fills a-volume-claim-was-deleted-by-mistake how-full-the-volumes-are namespaces-that-cannot-be-read",
    ),
    ("restore", ""),
];

pub fn is_pointer(page: &str) -> bool {
    page.starts_with("# This page has moved")
}

#[test]
fn there_is_a_pointer_for_each_released_address_and_no_other() {
    for (page, anchors) in NAMED {
        for anchor in anchors.split(' ') {
            let link = format!("{page}.md#{anchor}");
            assert!(resolves("docs/README.md", &link), "{link}");
        }
    }
    let pointers = manual().filter(|(_, page)| is_pointer(page));
    assert_eq!(pointers.count(), NAMED.len());
}
