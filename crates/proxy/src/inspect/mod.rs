//! Serves a client request by request, instead of relaying its bytes.

mod answers;
mod decode;
mod effect;
#[cfg(test)]
mod fuzz;
mod operation;
mod progress;
mod publish;
mod refused;
mod session;
mod shared;
mod tally;
mod throttle;
mod topics;

pub(crate) use answers::Advertised;
pub(crate) use effect::Effect;
pub(crate) use session::Session;
pub(crate) use shared::Inspector;
