//! Brings saved records back, into a new volume or a running broker, and checks the result.

pub(crate) mod compare;
mod fence;
pub(crate) mod missed;
pub mod publish;
pub(crate) mod rebuild;
mod segments;
pub mod volume;
