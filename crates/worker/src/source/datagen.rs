//! The source `datagen`: synthetic records at a given rate.

use std::time::{Duration, Instant};

use anyhow::Result;
use async_trait::async_trait;
use chrono::Utc;
use fastrand::Rng;
use rivven_protocol::BatchRecord;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::event::Event;
use super::publisher::{Publisher, Route, Target};
use crate::config::number;
use crate::connector::Connector;
use crate::context::Context;
use crate::error::Failure;
use crate::status::State;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    #[serde(default)]
    pattern: Pattern,
    #[serde(default = "number::<10>")]
    events_per_second: u64,
    #[serde(default)]
    max_events: u64,
    seed: Option<u64>,
    stream_name: Option<String>,
    namespace: Option<String>,
    #[serde(default)]
    custom_fields: Map<String, Value>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Pattern {
    Sequence,
    #[default]
    Random,
    Users,
    Orders,
    Events,
    Metrics,
    KeyValue,
}

pub(crate) struct Datagen {
    target: Target,
    config: Config,
}

impl Datagen {
    pub(crate) fn new(target: Target, config: Config) -> Self {
        Self { target, config }
    }

    fn record(&self, sequence: u64) -> Result<BatchRecord> {
        let config = &self.config;
        let mut random = config.seed.map_or_else(Rng::new, |seed| {
            Rng::with_seed(seed.rotate_left(32) ^ sequence)
        });
        let timestamp = Utc::now();
        let mut data = generate(config.pattern, sequence, &mut random);
        data["_sequence"] = sequence.into();
        data["_timestamp"] = timestamp.to_rfc3339().into();
        for (name, value) in &config.custom_fields {
            data[name] = value.clone();
        }
        let event = Event {
            kind: "record",
            stream: config.stream_name.as_deref().unwrap_or("datagen"),
            namespace: config.namespace.as_deref(),
            timestamp,
            data,
            metadata: Map::new(),
        };
        Ok(BatchRecord {
            key: None,
            value: serde_json::to_vec(&event)?.into(),
        })
    }
}

#[async_trait]
impl Connector for Datagen {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        let mut publisher = Publisher::open(context, &self.target).await?;
        context.status.set(State::Running);
        let interval = Duration::from_nanos(
            1_000_000_000_u64
                .checked_div(self.config.events_per_second)
                .unwrap_or(0),
        );
        let end = if self.is_finite() {
            self.config.max_events
        } else {
            u64::MAX
        };
        let mut due = Instant::now();
        // After an error, continue after the last record that the broker acknowledged.
        for sequence in context.status.report().records()..end {
            if due > Instant::now() {
                publisher.flush().await?;
                context.status.add_progress();
                context
                    .pause(due.saturating_duration_since(Instant::now()))
                    .await;
            }
            if context.stop.is_cancelled() {
                break;
            }
            publisher
                .push(
                    &self.target.topic,
                    Route::Hash(sequence),
                    self.record(sequence)?,
                )
                .await?;
            due += interval;
        }
        Ok(publisher.flush().await?)
    }

    fn is_finite(&self) -> bool {
        self.config.max_events > 0
    }
}

fn generate(pattern: Pattern, sequence: u64, random: &mut Rng) -> Value {
    let token = format!("{:016x}", random.u64(..));
    let user = format!("user_{:08}", random.u32(1..10_000));
    let quantity = random.u32(1..10);
    let cents = random.u32(100..10_000);
    match pattern {
        Pattern::Sequence => json!({ "value": sequence }),
        Pattern::KeyValue => json!({ "key": format!("key_{sequence:08}"), "value": token }),
        Pattern::Random => json!({
            "id": token,
            "value": random.u32(..1000),
            "ratio": random.f64(),
            "active": random.bool(),
            "category": random.char('A'..='D'),
        }),
        Pattern::Users => json!({
            "user_id": format!("user_{sequence:08}"),
            "first_name": random.choice(["Amara", "Jonas", "Mei", "Ravi"]),
            "last_name": random.choice(["Costa", "Novak", "Okafor", "Sato"]),
            "email": format!("user{sequence}@example.com"),
            "age": random.u8(18..90),
            "country": random.choice(["BR", "CZ", "JP", "NG"]),
            "premium": random.bool(),
            "signup_date": Utc::now().date_naive(),
        }),
        Pattern::Orders => json!({
            "order_id": format!("ORD-{sequence:08}"),
            "customer_id": user,
            "product": random.choice(["chair", "desk", "lamp", "shelf"]),
            "quantity": quantity,
            "unit_price": f64::from(cents) / 100.0,
            "total_amount": f64::from(cents * quantity) / 100.0,
            "currency": random.choice(["EUR", "USD"]),
            "status": random.choice(["pending", "shipped", "delivered"]),
            "created_at": Utc::now(),
        }),
        Pattern::Events => json!({
            "event_id": token,
            "event_type": random.choice(["click", "purchase", "search"]),
            "sequence": sequence,
            "source": random.choice(["api", "web"]),
            "user_id": user,
            "session_id": format!("{:08x}", random.u32(..)),
            "payload": { "duration_ms": random.u32(..5000) },
        }),
        Pattern::Metrics => json!({
            "metric_id": sequence,
            "name": random.choice(["cpu_usage", "memory_used"]),
            "value": f64::from(cents) / 100.0,
            "unit": "percent",
            "host": format!("host-{quantity}"),
            "tags": { "env": random.choice(["prod", "test"]) },
            "timestamp": Utc::now(),
        }),
    }
}
