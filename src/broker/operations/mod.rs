//! What the rest of the operator asks of brokers. Most are methods of `Brokers`.

pub(super) mod canary;
pub(super) mod controller;
pub(super) mod exchange;
pub(super) mod health;
pub(super) mod lag;
pub(super) mod lookup;
mod managed_topics;
pub(super) mod offsets;
pub(super) mod positions;
pub(super) mod reports;
pub(super) mod retention;
pub(super) mod sizes;
pub(super) mod topics;
