//! Producers and a consumer that outlast every fault, and what they have seen.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use rivven_protocol::{Request, Response};
use rivven_test_support::wire::{consume, exchange, publish_batch};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::load::TOPIC;

pub const PARTITIONS: u32 = 2;
/// The pause before each request.
pub const PACE: Duration = Duration::from_millis(20);

/// The largest request of a producer.
#[derive(Clone, Copy)]
struct Shape {
    records: u64,
    record_bytes: usize,
}

const PRODUCERS: [Shape; 4] = [
    Shape {
        records: 1,
        record_bytes: 1500,
    },
    Shape {
        records: 40,
        record_bytes: 1500,
    },
    Shape {
        records: 8,
        record_bytes: 30_000,
    },
    Shape {
        records: 1,
        record_bytes: 400_000,
    },
];

/// Each record begins with a number of its own.
pub fn number(value: &[u8]) -> u64 {
    u64::from_be_bytes(*value.first_chunk().unwrap())
}

#[derive(Default)]
pub struct History {
    pub sent: u64,
    pub acknowledged: BTreeSet<u64>,
    /// The records of which the proxy said that they were not stored.
    pub refused: BTreeSet<u64>,
    pub read: BTreeSet<u64>,
    /// The consumer's next offset in each partition.
    pub positions: [u64; PARTITIONS as usize],
}

pub struct Clients {
    history: Arc<Mutex<History>>,
    pub producers: JoinSet<()>,
    _consumer: JoinSet<()>,
}

impl Clients {
    pub fn start(address: SocketAddr, random: &mut Rng) -> Self {
        let history = Arc::<Mutex<History>>::default();
        let client = || Client {
            address,
            stream: None,
            history: history.clone(),
        };
        let producers = PRODUCERS.map(|shape| client().produce(shape, random.fork()));
        Self {
            producers: producers.into_iter().collect(),
            _consumer: (0..PARTITIONS).map(|it| client().follow(it)).collect(),
            history,
        }
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }
}

struct Client {
    address: SocketAddr,
    stream: Option<TcpStream>,
    history: Arc<Mutex<History>>,
}

impl Client {
    async fn ask(&mut self, request: &Request) -> io::Result<Response> {
        sleep(PACE).await;
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => TcpStream::connect(self.address).await?,
        };
        let answer = exchange(&mut stream, request, |_| {}).await?;
        self.stream = Some(stream);
        Ok(answer)
    }

    async fn produce(mut self, shape: Shape, mut random: Rng) {
        loop {
            let numbers = {
                let mut history = self.history.lock().unwrap();
                let first = history.sent;
                history.sent += random.u64(1..=shape.records);
                first..history.sent
            };
            let padding = vec![b'.'; random.usize(..shape.record_bytes)];
            let value = |number: u64| [&number.to_be_bytes()[..], &padding].concat();
            let request =
                publish_batch(TOPIC, random.u32(..PARTITIONS), numbers.clone().map(value));
            let answer = self.ask(&request).await;
            let mut history = self.history.lock().unwrap();
            match answer {
                Ok(Response::PublishedBatch { .. }) => history.acknowledged.extend(numbers),
                Ok(Response::Error { message }) if message.contains("were not stored") => {
                    history.refused.extend(numbers);
                }
                _ => {}
            }
        }
    }

    async fn follow(mut self, partition: u32) {
        let mut next = 0;
        loop {
            let answer = self.ask(&consume(TOPIC, partition, next)).await;
            if let Ok(Response::Messages { messages }) = answer {
                let mut history = self.history.lock().unwrap();
                for message in messages {
                    history.read.insert(number(&message.value));
                    next = message.offset + 1;
                }
                history.positions[partition as usize] = next;
            }
        }
    }
}
