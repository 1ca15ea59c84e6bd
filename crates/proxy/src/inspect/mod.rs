//! Serves a client request by request, instead of relaying its bytes.

mod answers;
mod budget;
mod decode;
#[cfg(test)]
mod fuzz;
mod session;
mod topics;
mod upstream;

pub(crate) use answers::Advertised;
pub(crate) use session::{Inspector, Session};
pub(crate) use upstream::Upstream;
