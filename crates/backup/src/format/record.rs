//! A record, as the broker returns it and an archive stores it.

use bytes::Bytes;
use rivven_protocol::MessageData;

/// A record, with all that a broker tells of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Its place in the partition.
    pub offset: u64,
    /// When the broker took it, in milliseconds since 1970.
    pub timestamp: i64,
    /// None and an empty key are not the same.
    pub key: Option<Bytes>,
    /// Its content.
    pub value: Bytes,
    /// In their order; a name may come twice.
    pub headers: Vec<(String, Bytes)>,
}

impl From<MessageData> for Record {
    fn from(message: MessageData) -> Self {
        let MessageData {
            offset,
            timestamp,
            key,
            value,
            headers,
            ..
        } = message;
        let headers = headers
            .into_iter()
            .map(|(name, value)| (name, value.into()))
            .collect();
        Self {
            offset,
            timestamp,
            key,
            value,
            headers,
        }
    }
}
