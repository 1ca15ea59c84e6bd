//! Each watch event is lost in turn (oracle 4). Watches end every few minutes, and the relist recovers.
//!
//! Until then the operator may wait, because it never decides from a cache that it knows to be stale.

use std::time::Duration;

use rivven_sim::Session;

use crate::level::few;
use crate::support::World;
use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::play::{
    ALONE, CLUSTERED, CONNECTS_CHANGE, Operation, Played, ROLLOUT, Stocked, TOPICS_CHANGE, sample,
};

async fn lost<B: Stocked>(operation: &Operation, most: u64) {
    let reference: Played<B> = operation.play(1, |_, _| {}).await.unwrap();
    let mut plans = 0;
    for nth in few(2, sample(reference.events, most)) {
        let what = format!("event {nth} lost");
        let plan = |_: &World<B>, session: &Session| {
            let lost = session.events() + nth;
            session.drop_event(lost);
            let session = session.clone();
            drop(tokio::spawn(async move {
                // A rollback takes minutes, and only a relist after the loss can recover from it.
                for _ in 0..10 {
                    tokio::time::sleep(Duration::from_mins(1)).await;
                    if session.events() >= lost {
                        break;
                    }
                }
                session.expire_watches();
            }));
        };
        operation.same(&reference, &what, plan).await;
        plans += 1;
    }
    println!(
        "{}, oracles 4 and 5: plans: {plans}, of {} events",
        operation.name, reference.events
    );
}

#[tokio::test(start_paused = true)]
async fn a_rollout_of_the_only_broker_converges_after_any_lost_event() {
    lost::<Fleet>(&ROLLOUT, u64::MAX).await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rollout_converges_after_a_lost_event() {
        lost::<Clustered>(&CLUSTERED[0], 4).await;
    }

    #[tokio::test(start_paused = true)]
    async fn scaling_converges_after_a_lost_event() {
        lost::<Clustered>(&CLUSTERED[1], 4).await;
        lost::<Clustered>(&CLUSTERED[2], 4).await;
    }

    #[tokio::test(start_paused = true)]
    async fn volume_expansion_and_deletion_converge_after_a_lost_event() {
        lost::<Clustered>(&CLUSTERED[3], 4).await;
        lost::<Clustered>(&CLUSTERED[4], 4).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_released_broker_converges_after_any_lost_event() {
        for operation in &ALONE[1..] {
            lost::<Fleet>(operation, u64::MAX).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connects_and_topics_converge_after_a_lost_event() {
        for operation in CONNECTS_CHANGE.iter().chain(&TOPICS_CHANGE) {
            lost::<Fleet>(operation, 8).await;
        }
    }
}
