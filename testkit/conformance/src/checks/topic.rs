//! A helper for accessing one check's topic through the published client.

use std::collections::HashMap;

use anyhow::Context;
use rivven_client::{Client, MessageData, Result};
use rivven_test_support::wire::append;

use crate::single::Single;

pub(super) struct Topic {
    pub client: Client,
    name: String,
}

impl Topic {
    /// Connects, whether or not the topic exists.
    pub async fn named(on: &Single, name: &str) -> anyhow::Result<Self> {
        let (client, name) = (on.client().await?, name.to_owned());
        Ok(Self { client, name })
    }

    pub async fn create(on: &Single, name: &str, partitions: u32) -> anyhow::Result<Self> {
        let mut topic = Self::named(on, name).await?;
        topic.client.create_topic(name, Some(partitions)).await?;
        Ok(topic)
    }

    pub async fn append(&mut self, partition: u32, value: &str) -> Result<u64> {
        append(&mut self.client, &self.name, partition, value).await
    }

    pub async fn read(&mut self, partition: u32) -> Result<Vec<MessageData>> {
        self.client.consume(&self.name, partition, 0, 100).await
    }

    pub async fn bounds(&mut self, partition: u32) -> Result<(u64, u64)> {
        self.client.get_offset_bounds(&self.name, partition).await
    }

    pub async fn offset_at(&mut self, time: i64) -> Result<Option<u64>> {
        let Self { client, name } = self;
        client.get_offset_for_timestamp(&*name, 0, time).await
    }

    pub async fn commit(&mut self, group: &str, partition: u32, offset: u64) -> Result<()> {
        let Self { client, name } = self;
        client.commit_offset(group, &*name, partition, offset).await
    }

    pub async fn committed(&mut self, group: &str, partition: u32) -> Result<Option<u64>> {
        self.client.get_offset(group, &self.name, partition).await
    }

    /// Returns how many keys have changed.
    pub async fn alter(&mut self, changes: &[(&str, Option<&str>)]) -> Result<usize> {
        let altered = self.client.alter_topic_config(&self.name, changes).await?;
        Ok(altered.changed_count)
    }

    pub async fn config(&mut self) -> anyhow::Result<HashMap<String, String>> {
        let mut configs = self.client.describe_topic_configs(&[&self.name]).await?;
        configs.remove(&self.name).context("it is not described")
    }
}

pub(super) fn offsets(records: &[MessageData]) -> Vec<u64> {
    records.iter().map(|record| record.offset).collect()
}
