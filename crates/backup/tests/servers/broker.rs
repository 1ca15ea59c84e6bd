//! A released broker on loopback.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use chrono::Utc;
use rivven_backup::broker::Broker;
use rivven_backup::format::Record;
use rivven_backup::format::point::Groups;
use rivven_client::Client;
use rivven_test_support::process::address;
use rivven_test_support::servers::{self, Addresses};
use tempfile::{TempDir, tempdir};

use crate::cli::Site;
use crate::made::{Topics, add_with_groups};

/// A broker that is killed when it is dropped.
pub struct Released {
    pub address: String,
    running: servers::Released,
}

/// First and next offset, and the records, by topic and partition.
pub type Everything = BTreeMap<(String, u32), ((u64, u64), Vec<Record>)>;

impl Released {
    pub async fn empty() -> Self {
        Self::start(tempdir().unwrap()).await
    }

    pub async fn start(data: TempDir) -> Self {
        Self::start_at(data, [address(), address()]).await
    }

    /// Starts at the addresses of a broker that was lost.
    pub async fn start_at(data: TempDir, addresses: Addresses) -> Self {
        Self {
            address: addresses[0].to_string(),
            running: servers::Released::start_at(data, addresses, &[]).await,
        }
    }

    /// Starts a broker whose segments close after a few records, so that it compacts them.
    pub async fn with_small_segments() -> Self {
        let (addresses, size) = (
            [address(), address()],
            [("RIVVEN_MAX_SEGMENT_SIZE", "4096")],
        );
        Self {
            address: addresses[0].to_string(),
            running: servers::Released::start_at(tempdir().unwrap(), addresses, &size).await,
        }
    }

    pub async fn set_compacted(&self, topic: &str) {
        let config = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        self.connect()
            .await
            .configure(topic, &config)
            .await
            .unwrap();
    }

    /// The records of partition 0, also those behind a gap.
    pub async fn records(&self, topic: &str) -> Vec<Record> {
        let (mut client, mut records) = (self.client().await, Vec::new());
        let (mut at, end) = client.get_offset_bounds(topic, 0).await.unwrap();
        while at < end {
            let page = client.consume(topic, 0, at, 1000).await.unwrap();
            at = page.last().map_or(at, |last| last.offset) + 1;
            records.extend(page.into_iter().map(Record::from));
        }
        records
    }

    pub fn volume(&self) -> &Path {
        self.running.data.path()
    }

    pub async fn with(topics: &Topics<'_>) -> Self {
        Self::with_groups(topics, Groups::new()).await
    }

    pub async fn with_groups(topics: &Topics<'_>, groups: Groups) -> Self {
        let site = Site::anonymous();
        add_with_groups(&site.archive(), topics, groups, 500, Utc::now()).await;
        site.restored("").await
    }

    /// `kill -9`, and a new start.
    pub async fn crash(&mut self) {
        self.running.crash().await;
    }

    /// `kill -9`, and its data is deleted.
    pub fn lose(self) -> Addresses {
        self.running.lose()
    }

    pub async fn create_topic(&self, topic: &str, partitions: u32) {
        let mut connection = self.connect().await;
        connection.create_topic(topic, partitions).await.unwrap();
    }

    /// Publishes to partition 0, and returns the first offset.
    pub async fn publish(&self, topic: &str, records: Vec<Record>) -> u64 {
        let mut connection = self.connect().await;
        connection.publish(topic, 0, records).await.unwrap()
    }

    /// Commits an offset of the group `billing` in partition 0.
    pub async fn commit(&self, topic: &str, offset: u64) {
        let mut connection = self.connect().await;
        connection
            .commit("billing", topic, 0, offset)
            .await
            .unwrap();
    }

    pub async fn committed(&self, topic: &str) -> Option<u64> {
        let mut client = self.client().await;
        client.get_offset("billing", topic, 0).await.unwrap()
    }

    /// Deletes the first records of partition 0, as retention does.
    pub async fn expire(&self, topic: &str, before: u64) {
        let mut client = self.client().await;
        client.delete_records(topic, &[(0, before)]).await.unwrap();
    }

    pub async fn connect(&self) -> Broker {
        Broker::connect(&self.address).await.unwrap()
    }

    /// The published client, which knows nothing of this crate.
    pub async fn client(&self) -> Client {
        Client::connect(&self.address).await.unwrap()
    }

    /// All that a consumer gets who reads every partition from its beginning.
    pub async fn everything(&self) -> Everything {
        Self::everything_at(self.running.address).await
    }

    pub async fn everything_at(address: SocketAddr) -> Everything {
        let mut client = Client::connect(&address.to_string()).await.unwrap();
        let mut everything = Everything::new();
        for topic in client.list_topics().await.unwrap() {
            for partition in 0..client.get_metadata(&topic).await.unwrap().1 {
                let bounds = client.get_offset_bounds(&topic, partition).await.unwrap();
                let mut records: Vec<Record> = Vec::new();
                let mut at = bounds.0;
                while at < bounds.1 {
                    let page = client.consume(&topic, partition, at, 1000).await.unwrap();
                    let Some(last) = page.last() else { break };
                    at = last.offset + 1;
                    records.extend(page.into_iter().map(Record::from));
                }
                everything.insert((topic.clone(), partition), (bounds, records));
            }
        }
        everything
    }
}
