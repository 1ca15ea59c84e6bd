//! Brings saved records back, into a new volume or a running broker, and checks the result.

pub(crate) mod compare;
pub(crate) mod damage;
pub(crate) mod deleted;
mod fence;
mod messages;
pub(crate) mod missed;
pub(crate) mod publish;
pub(crate) mod rebuild;
mod segments;
pub(crate) mod unconfirmed;
pub(crate) mod volume;
