//! What a RivvenTopic gets from a topic that exists already.

use chrono::TimeDelta;
use rivven_fsm::topic::{Adoption, ClusterDefaults, Inheritance, Reported};

use super::for_all;
use crate::common::decide::decide;
use crate::common::now;
use crate::common::topics::a_topic;

#[test]
fn the_topic_of_a_connect_is_adopted_unasked_until_the_end_of_the_window() {
    for (late, is_wanted) in [(0, true), (1, false)] {
        let adoption = Adoption {
            created_for_connect_at: Some(now()),
            created_at: Some(now() + Adoption::WINDOW + TimeDelta::seconds(late)),
            ..Adoption::default()
        };
        assert_eq!(adoption.is_wanted(), is_wanted);
    }
}

#[test]
fn a_topic_that_exists_already_is_polled_for_its_adoption_only_within_the_window() {
    let requeue = |age| {
        let observed = a_topic(|o| {
            (o.owners.owned_on_cluster, o.meta.last_phase) = (None, None);
            o.created_at = Some(now() - age);
        });
        decide(&observed, now()).requeue()
    };
    let afterwards = requeue(Adoption::WINDOW * 2);
    assert_eq!(requeue(Adoption::WINDOW), afterwards);
    let within = requeue(Adoption::WINDOW - TimeDelta::seconds(1)).unwrap();
    assert!(afterwards.is_none_or(|it| within < it));
}

#[test]
fn an_unset_cleanup_policy_is_left_alone_only_in_a_topic_that_is_not_adopted_yet() {
    for_all(|[is_marked, exists]| {
        let inheritance = Inheritance {
            requested: ClusterDefaults {
                partitions: 3,
                replication: 1,
                min_insync_replicas: 1,
                retention: 1,
            },
            accepted: None,
            is_new_cluster: true,
            is_marked,
            is_adopted: false,
            last_shape: (None, None),
        };
        let reported = if exists {
            Reported::Present {
                partitions: 1,
                replication: None,
                config: [].into(),
            }
        } else {
            Reported::NotAsked
        };
        assert_eq!(
            inheritance.values(&reported).keeps_policy,
            exists && !is_marked
        );
    });
}
