//! Topics in any state.

use std::collections::BTreeMap;

use chrono::Duration;
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::{Kind, Phase, facts, topic};

use super::{Sample, clusters, decide_from};
use crate::common::decide::{Foreground, decide};
use crate::common::invariants::hold;
use crate::common::topics::a_topic;
use crate::common::values::text;
use crate::common::{now, phases, sound};

fn seen() -> Vec<topic::Reported> {
    let mut seen = vec![
        topic::Reported::NotAsked,
        topic::Reported::Unknown { why: text() },
        topic::Reported::Absent,
    ];
    seen.extend(
        [false, true].map(|may_be_deleted| topic::Reported::LeftOver {
            offsets: vec![(0, 7)],
            may_be_deleted,
        }),
    );
    for partitions in [2, 3, 4] {
        for replication in [None, Some(1), Some(2)] {
            for value in [None, Some("1"), Some("2")] {
                let config = value
                    .map(|v| ("retention.ms".to_owned(), v.to_owned()))
                    .into_iter()
                    .collect();
                seen.push(topic::Reported::Present {
                    partitions,
                    replication,
                    config,
                });
            }
        }
    }
    seen
}

fn holds(o: &topic::Observation, d: &Decision<topic::Step>) -> Result<(), String> {
    sound(Kind::Topic, o.meta.last_phase, o.deletion.is_some(), d)?;
    let mine = matches!(&o.cluster, facts::Cluster::Ready { uid, .. } if o.owners.owned_on_cluster.as_ref() == Some(uid));
    let there = matches!(
        o.reported,
        topic::Reported::Present { .. } | topic::Reported::LeftOver { .. }
    );
    let steps = d.only_foreground();
    let absent = o.reported == topic::Reported::Absent;
    for (nth, step) in steps.iter().enumerate() {
        let after = |name: &str| steps[..nth].iter().any(|before| before.name() == name);
        let claimed = (mine && o.finalizer) || after("Claim");
        let holds = match step {
            topic::Step::Claim { cluster_uid } => {
                let this =
                    matches!(&o.cluster, facts::Cluster::Ready { uid, .. } if uid == cluster_uid);
                let free =
                    absent || (there && (mine || (o.adopt && o.adoptable && o.unread.is_none())));
                nth == 0 && this && free && o.owners.other_owner.is_none() && o.deletion.is_none()
            }
            topic::Step::KeepLimits => o.retention.has_limits_to_keep,
            topic::Step::Create { .. } => claimed && absent && o.owners.other_owner.is_none(),
            topic::Step::Empty { .. } | topic::Step::AdoptRecords => {
                let deletes = *step != topic::Step::AdoptRecords;
                mine && matches!(o.reported, topic::Reported::LeftOver { may_be_deleted, .. } if may_be_deleted == deletes)
                    && o.owners.other_owner.is_none()
                    && o.deletion.is_none()
            }
            topic::Step::Configure { .. } if absent => after("Create"),
            topic::Step::Grow { .. } | topic::Step::Configure { .. } => {
                mine && there && o.owners.other_owner.is_none()
            }
            topic::Step::DeleteTopic => {
                let goes = o.deletion.is_some_and(|deletion| deletion.delete_topic)
                    && o.owners.next_owner.is_none();
                mine && there
                    && o.owners.other_owner.is_none()
                    && goes
                    && o.finalizer
                    && steps.last().is_some_and(topic::Step::releases)
            }
            topic::Step::HandOver { to } => {
                o.deletion.is_some()
                    && o.finalizer
                    && o.owners.next_owner.as_ref() == Some(to)
                    && o.owners.owned_on_cluster.is_some()
            }
            topic::Step::RemoveFinalizer { .. } => o.deletion.is_some() && o.finalizer,
        };
        let ends = matches!(steps[0].name(), "HandOver" | "DeleteTopic");
        if !holds || (steps.len() != 1 && !absent && !ends) {
            return Err(format!("unsafe: {steps:?}"));
        }
    }
    if d.is_transient() && steps.first().is_some_and(topic::Step::asks_broker) {
        return Err(
            "a broker is asked before anything was written at the version that was looked at"
                .to_owned(),
        );
    }
    // Steps alone do not count as progress, because their writes trigger no reconcile.
    let waits = !d.status().blocked_by().is_empty()
        || d.requeue().is_some()
        || steps.iter().any(topic::Step::releases);
    // Ready is illegal if the status was edited to Terminating, and the object is not deleted.
    let rests = d.status().phase() == Phase::Ready
        || d.status()
            .illegal_transition()
            .is_some_and(|it| it.to == Phase::Ready)
        || (o.deletion.is_some() && !o.finalizer);
    if d.requeue().is_none() && steps.last().is_some_and(|step| !step.releases()) {
        return Err(format!("nothing follows {steps:?}"));
    }
    hold!(waits || rests, "a dead end");
    Ok(())
}

#[test]
fn every_topic_state_has_a_valid_decision_and_none_is_stuck() {
    let mut sample = Sample::new();
    let mut visited = 0_u64;
    let config = BTreeMap::from([("retention.ms".to_owned(), "1".to_owned())]);
    let next_owner = topic::NextOwner {
        name: "renamed".to_owned(),
        uid: "heir".to_owned(),
    };
    let deletions = [
        (None, None),
        (Some((true, 1)), None),
        (Some((true, 1800)), None),
        (Some((false, 1)), None),
        (Some((true, 1)), Some(next_owner)),
    ];
    for cluster in clusters() {
        for seen in seen() {
            for owned_on_cluster in [None, Some("here".to_owned()), Some("gone".to_owned())] {
                for (deletion, next_owner) in &deletions {
                    for bits in 0..=u8::MAX {
                        let bit = |nth: u8| bits & (1 << nth) > 0;
                        let mut o = a_topic(|o| o.requested.config.clone_from(&config));
                        o.deletion = (*deletion).map(|(delete_topic, ago)| topic::Deletion {
                            requested_at: now() - Duration::seconds(ago),
                            delete_topic,
                        });
                        o.cluster = cluster.clone();
                        o.reported = seen.clone();
                        o.owners.owned_on_cluster.clone_from(&owned_on_cluster);
                        o.owners.next_owner.clone_from(next_owner);
                        o.finalizer = bit(0);
                        o.requested.replication += u32::from(bit(1));
                        if bit(2) {
                            o.acls = topic::Acls::Missing;
                        }
                        o.requested.problems.extend(bit(3).then(text));
                        o.adopt = bit(4);
                        o.owners.other_owner = bit(5).then(text);
                        o.unread = bit(6).then(text);
                        o.adoptable = bit(7);
                        if sample.takes_next() {
                            visited += decide_from(
                                phases(),
                                &mut o,
                                |o, it| o.meta.last_phase = it,
                                decide,
                                holds,
                            );
                        }
                    }
                }
            }
        }
    }
    println!("topic: states visited: {visited}");
    assert!(visited >= sample.least(1_000_000), "{visited} is too few");
}
