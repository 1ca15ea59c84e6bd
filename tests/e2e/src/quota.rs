//! Writes and reads large amounts of data with the published client.
//!
//! The broker throttles a client above 50 MiB written or 100 MiB read per second, which a fast machine reaches. The
//! published client does not know that response, and reports it as `InvalidResponse`. A throttled request has no effect.

use std::time::Duration;

use rivven_client::{Client, Error, MessageData, Result};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(100);
/// The quota is renewed each second, so a longer failure has another cause.
const RETRIES: u32 = 50;

/// Publishes to the first partition of a topic, and waits while the broker throttles the client.
pub async fn publish(
    client: &mut Client,
    topic: &str,
    key: Option<Vec<u8>>,
    value: Vec<u8>,
) -> Result<u64> {
    for _ in 0..RETRIES {
        let request = client.publish_to_partition(topic, 0, key.clone(), value.clone());
        match request.await {
            Err(Error::InvalidResponse) => sleep(PAUSE).await,
            answer => return answer,
        }
    }
    Err(Error::InvalidResponse)
}

/// Reads from the first partition of a topic, and waits while the broker throttles the client.
pub async fn consume(
    client: &mut Client,
    topic: &str,
    offset: u64,
    most: u32,
) -> Result<Vec<MessageData>> {
    for _ in 0..RETRIES {
        match client.consume(topic, 0, offset, most).await {
            Err(Error::InvalidResponse) => sleep(PAUSE).await,
            answer => return answer,
        }
    }
    Err(Error::InvalidResponse)
}
