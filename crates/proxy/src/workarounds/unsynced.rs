//! Fault: the broker serves a record before it has synced it. After a power cut its offset goes to
//! another record, which a consumer that had read the first one skips.
//!
//! So a page waits until the broker has answered the writes that may be in it. No write waits.
//!
//! Bound: one entry for each unanswered write.

use parking_lot::Mutex;
use rivven_broker_client::Partition;
use tokio::sync::watch;

struct Write {
    topic: String,
    /// `None`: the broker chooses it.
    partition: Option<u32>,
    /// It is closed when the write ends.
    end: watch::Receiver<()>,
}

#[derive(Default)]
pub(super) struct Unsynced(Mutex<Vec<Write>>);

impl Unsynced {
    /// The write counts as unsynced until the result is dropped.
    pub(super) fn add(&self, topic: &str, partition: Option<u32>) -> watch::Sender<()> {
        let (sender, end) = watch::channel(());
        let mut writes = self.0.lock();
        writes.retain(|write| write.end.has_changed().is_ok());
        writes.push(Write {
            topic: topic.to_owned(),
            partition,
            end,
        });
        sender
    }

    /// Waits for the writes that have begun. Later ones do not count, or a busy partition could not be read.
    pub(super) async fn wait(&self, of: &Partition) {
        let concerns = |write: &&Write| {
            write.topic == of.topic && write.partition.is_none_or(|it| it == of.index)
        };
        let ends: Vec<_> = self
            .0
            .lock()
            .iter()
            .filter(concerns)
            .map(|write| write.end.clone())
            .collect();
        for mut end in ends {
            let _ = end.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_page_waits_only_for_earlier_writes_to_its_partition() {
        for written in [Some(0), None] {
            let (unsynced, partition) = (
                Unsynced::default(),
                Partition {
                    topic: "orders".to_owned(),
                    index: 0,
                },
            );
            let earlier = unsynced.add("orders", written);
            let _others = [
                unsynced.add("orders", Some(1)),
                unsynced.add("payments", None),
            ];
            let (mut page, mut context) = (
                pin!(unsynced.wait(&partition)),
                Context::from_waker(Waker::noop()),
            );
            assert!(page.as_mut().poll(&mut context).is_pending());
            let _later = unsynced.add("orders", Some(0));
            drop(earlier);
            assert!(page.poll(&mut context).is_ready());
        }
    }
}
