//! What `read_committed` returns.

use anyhow::{Result, ensure};
use rivven_client::{Client, ProducerState};
use rivven_test_support::wire::publish_batch;

use super::site::{NO_KEY, SMALL_SEGMENTS, Site, compare, refused};

struct Job(Client, ProducerState);

impl Job {
    async fn new(site: &Site) -> Result<Self> {
        let mut client = site.client().await?;
        let state = client.init_producer_id(None).await?;
        Ok(Self(client, state))
    }

    async fn begin(&mut self, records: &[(&str, &'static str)]) -> Result<&mut Self> {
        let Self(client, state) = self;
        client.begin_transaction("job", state, None).await?;
        client
            .add_partitions_to_txn("job", state, &[("orders", 0), ("audit", 0)])
            .await?;
        for &(topic, value) in records {
            client
                .publish_transactional("job", topic, Some("key"), value, state)
                .await?;
        }
        Ok(self)
    }

    async fn commit(&mut self) -> Result<()> {
        Ok(self.0.commit_transaction("job", &self.1).await?)
    }

    async fn abort(&mut self) -> Result<()> {
        Ok(self.0.abort_transaction("job", &self.1).await?)
    }
}

#[tokio::test]
async fn an_abort_hides_no_committed_record() {
    compare("orders has []", &[], async |site| {
        site.request(&publish_batch("audit", 0, ["old"; 9])).await?;
        let mut job = Job::new(site).await?;
        job.begin(&[("orders", "aborted"), ("audit", "aborted")])
            .await?
            .abort()
            .await?;
        job.begin(&[("orders", "committed")])
            .await?
            .commit()
            .await?;
        site.has("orders", &["committed"]).await?;
        site.has("audit", &["old"; 9]).await
    })
    .await;
}

#[tokio::test]
async fn an_open_transaction_is_held_back_with_its_offsets() {
    compare("\"open\"", &[], async |site| {
        let (mut client, mut job) = (site.client().await?, Job::new(site).await?);
        client.publish("orders", "before").await?;
        job.begin(&[("orders", "open")]).await?;
        job.0
            .add_offsets_to_txn("job", &job.1, "g", &[("orders", 0, 1)])
            .await?;
        client.publish("orders", "after").await?;
        ensure!(client.get_offset("g", "orders", 0).await?.is_none());
        let poll = client.consume_long_poll("orders", 0, 1, 9, Some(1), 25_000);
        let (page, committed) = tokio::join!(poll, async {
            site.has("orders", &["before"]).await?;
            job.commit().await
        });
        committed?;
        ensure!(page?.len() == 2 && client.get_offset("g", "orders", 0).await? == Some(1));
        Ok(())
    })
    .await;
}

/// The Python client has no other way to publish in a transaction.
#[tokio::test]
async fn an_idempotent_record_belongs_to_the_transaction() {
    compare("\"aborted\"", &[], async |site| {
        let mut job = Job::new(site).await?;
        job.begin(&[]).await?;
        job.0
            .publish_idempotent("orders", NO_KEY, "aborted", &mut job.1)
            .await?;
        job.abort().await?;
        site.has("orders", &[]).await
    })
    .await;
}

#[tokio::test]
async fn a_restart_shows_nothing_uncommitted() {
    compare("\"aborted\", \"committed\", \"open\"", &[], async |site| {
        let mut job = Job::new(site).await?;
        job.begin(&[("orders", "aborted")]).await?.abort().await?;
        job.begin(&[("orders", "committed")])
            .await?
            .commit()
            .await?;
        job.begin(&[("orders", "open")]).await?;
        site.client().await?.publish("orders", "plain").await?;
        for _ in 0..2 {
            site.restart().await;
            site.has("orders", &["committed", "plain"]).await?;
        }
        job.0 = site.client().await?;
        refused(
            job.0
                .publish_idempotent("orders", NO_KEY, "x", &mut job.1)
                .await,
            "begin it again",
        )?;
        refused(job.commit().await, "begin it again")?;
        job.begin(&[("orders", "open")]).await?.commit().await?;
        site.has("orders", &["committed", "plain", "open"]).await
    })
    .await;
}

#[tokio::test]
async fn a_consumer_passes_more_aborted_records_than_a_page() {
    compare("orders has []", &[], async |site| {
        let mut job = Job::new(site).await?;
        job.begin(&[("orders", "aborted"); 25])
            .await?
            .abort()
            .await?;
        site.has("orders", &[]).await?;
        job.0.publish("orders", "after").await?;
        site.has("orders", &["after"]).await
    })
    .await;
}

#[tokio::test]
async fn five_open_transactions_do_not_block_a_sixth() {
    compare("TooManyTransactions", &[], async |site| {
        for _ in 0..6 {
            Job::new(site).await?.begin(&[]).await?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn transactions_and_compaction_exclude_each_other() {
    compare("not refused", &[], async |site| {
        let mut job = Job::new(site).await?;
        job.begin(&[("orders", "aborted")]).await?.abort().await?;
        refused(
            site.configure("cleanup.policy", "compact").await,
            "aborted transactions",
        )?;
        job.0.delete_records("orders", &[(0, 1)]).await?;
        site.configure("cleanup.policy", "compact").await?;
        refused(job.begin(&[("orders", "x")]).await.err(), "is compacted")
    })
    .await;
}

mod long {
    use super::*;

    /// The broker compacts a minute after its start.
    #[tokio::test]
    async fn compaction_keeps_the_committed_value() {
        compare("the value is gone", SMALL_SEGMENTS, async |site| {
            site.configure("cleanup.policy", "compact").await?;
            let mut job = Job::new(site).await?;
            for value in ["old", "committed"] {
                job.0.publish_with_key("orders", Some("key"), value).await?;
            }
            let _ = job.begin(&[("orders", "aborted")]).await;
            job.abort().await?;
            site.request(&publish_batch("orders", 0, vec![vec![0; 1000]; 9]))
                .await?;
            site.broker.process.logs("compaction cycle completed").await;
            ensure!(
                site.committed("orders")
                    .await?
                    .contains(&"committed".into()),
                "the value is gone"
            );
            Ok(())
        })
        .await;
    }
}
