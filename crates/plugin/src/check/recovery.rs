//! The checks of backups, and of the ways back after a loss.

use chrono::Utc;
use kube::ResourceExt;
use rivven_fsm::status::ConditionType::{RebuildComplete, RebuildPossible};
use serde_json::Value;

use super::point::Point;
use super::seen::Seen;
use crate::rehearsal::last_rehearsal;
use crate::server::name_of;
use crate::text::age;

pub(super) fn points(seen: &Seen) -> Vec<Point> {
    let mut points = vec![backups(seen), rehearsal(seen)];
    points.extend(rebuild(seen));
    points.extend(seen.backups.iter().filter_map(unbounded_archive));
    points
}

fn backups(seen: &Seen) -> Point {
    const WHAT: &str = "Backups succeed";
    if seen.backups.is_empty() {
        return Point::unseen(
            WHAT,
            "Create a RivvenBackup, or take snapshots of the volumes.",
        );
    }
    // A suspended backup stays Ready.
    if let Some(suspended) = seen.backups.iter().find(|it| it["spec"]["suspend"] == true) {
        let advice = format!(
            "RivvenBackup {} is suspended, and saves no new records. Set its spec.suspend to false.",
            name_of(suspended)
        );
        return Point::new(WHAT, false, advice);
    }
    let is_ready = |backup: &Value| backup["status"]["phase"] == "Ready";
    let name = seen.cluster.name_any();
    Point::new(
        WHAT,
        seen.backups.iter().any(is_ready),
        format!("See why not: kubectl rivven status {name}"),
    )
}

fn rehearsal(seen: &Seen) -> Point {
    let rehearsed = seen.backups.iter().filter_map(last_rehearsal).max();
    if rehearsed.is_none() {
        let name = seen.cluster.name_any();
        return Point::unseen(
            "Recovery was tested",
            format!("With a RivvenBackup, run: kubectl rivven rehearse {name}"),
        );
    }
    let age = age(rehearsed, Utc::now());
    Point::new(
        format!("Recovery was tested: rehearsed {age} ago"),
        true,
        "",
    )
}

/// A missing `storage.rebuild` fails no check, because the owner may rely on snapshots of the volume instead.
fn rebuild(seen: &Seen) -> Option<Point> {
    const WHAT: &str = "A lost volume can be rebuilt from a backup";
    if seen.capabilities().clustering {
        return None;
    }
    if seen.spec().storage.rebuild.is_none() {
        return Some(Point::unseen(
            WHAT,
            "Name a RivvenBackup in storage.rebuild.backupRef, unless you restore volumes in another way.",
        ));
    }
    let conditions = [RebuildPossible, RebuildComplete].map(|kind| seen.condition(kind));
    Some(match conditions {
        [Some((false, why)), _] => Point::new(WHAT, false, why),
        // Only the owner knows whether the backup is meant to leave something out.
        [_, Some((false, why))] => Point::unseen(WHAT, why),
        _ => Point::new(WHAT, true, "").of(seen.accepted.as_ref()),
    })
}

/// It fails no check, because only the user knows whether the archive is meant to keep everything.
fn unbounded_archive(backup: &Value) -> Option<Point> {
    let spec = &backup["spec"];
    let keeps_all = ["keepDays", "keepLast"]
        .iter()
        .all(|limit| spec["retention"][limit].is_null());
    (keeps_all && spec["schedule"].is_string()).then(|| {
        let advice = format!(
            "RivvenBackup {} keeps all of them, so its archive grows without a bound. Set retention.keepDays or retention.keepLast.",
            name_of(backup)
        );
        Point::unseen("Old restore points are deleted", advice)
    })
}
