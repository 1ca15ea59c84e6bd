//! The API server fails or times out at each request: reads, watches, writes and Events (oracle 13).

use rivven_sim::{Fault, Matcher, Verb};

use crate::level::few;
use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::play::{
    ALONE, BACKUPS_AND_USERS_CHANGE, CLUSTERED, CONNECTS_CHANGE, Operation, Played, ROLLOUT,
    Stocked, TOPICS_CHANGE, sample,
};

const FAULTS: [Fault; 5] = [
    Fault::Answer(409),
    Fault::Answer(429),
    Fault::Answer(500),
    Fault::TimeOut,
    Fault::ExpireWatches,
];

/// Injects one fault at each of about `most` requests, cycling through the faults.
async fn faulty<B: Stocked>(operation: &Operation, most: u64) {
    let reference: Played<B> = operation.play(1, |_, _| {}).await.unwrap();
    let mut plans = 0;
    let faults = FAULTS.into_iter().cycle();
    for (fault, nth) in few(3, faults.zip(sample(reference.requests, most))) {
        let what = format!("{fault:?} at request {nth}");
        operation
            .same(&reference, &what, |_, session| {
                session.on(Matcher::default(), nth, fault);
            })
            .await;
        plans += 1;
    }
    println!(
        "{}, oracles 13 and 5: plans: {plans}, of {} requests",
        operation.name, reference.requests
    );
}

#[tokio::test(start_paused = true)]
async fn a_deletion_completes_after_api_errors() {
    faulty::<Clustered>(&CLUSTERED[4], 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_rollout_of_the_only_broker_converges_after_an_api_error_at_any_request() {
    faulty::<Fleet>(&ROLLOUT, u64::MAX).await;
}

#[tokio::test(start_paused = true)]
async fn backups_and_users_converge_after_api_errors() {
    for operation in &BACKUPS_AND_USERS_CHANGE {
        faulty::<Fleet>(operation, 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_that_cannot_be_read_changes_no_status_for_a_minute() {
    let reads = Matcher {
        verb: Some(Verb::Get),
        name: Some("login".to_owned()),
        ..Matcher::plural("secrets")
    };
    for operation in BACKUPS_AND_USERS_CHANGE[..2]
        .iter()
        .chain(&CONNECTS_CHANGE[..1])
    {
        let (mut world, _) = operation.before::<Fleet>(1).await.unwrap();
        let (kind, resource, name) = operation.of;
        let before = world.get(resource, name);
        world.stop();
        world.start(|it| (1..=200).for_each(|nth| it.on(reads.clone(), nth, Fault::Answer(429))));
        world.pass(55).await;
        assert_eq!(world.get(resource, name), before, "{kind}");
        world.pass(70).await;
        crate::support::assert_message(&world.status(resource, name), "login");
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rollout_converges_after_api_errors() {
        faulty::<Clustered>(&CLUSTERED[0], 5).await;
    }

    #[tokio::test(start_paused = true)]
    async fn scaling_out_converges_after_api_errors() {
        faulty::<Clustered>(&CLUSTERED[1], 5).await;
    }

    #[tokio::test(start_paused = true)]
    async fn scaling_in_converges_after_api_errors() {
        faulty::<Clustered>(&CLUSTERED[2], 5).await;
    }

    #[tokio::test(start_paused = true)]
    async fn volume_expansion_converges_after_api_errors() {
        faulty::<Clustered>(&CLUSTERED[3], 5).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_released_broker_converges_after_an_api_error_at_any_request() {
        for operation in &ALONE[1..] {
            faulty::<Fleet>(operation, u64::MAX).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connects_and_topics_converge_after_api_errors() {
        for operation in CONNECTS_CHANGE.iter().chain(&TOPICS_CHANGE) {
            faulty::<Fleet>(operation, 10).await;
        }
    }
}
