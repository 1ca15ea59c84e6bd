//! What tests start and connect with. Programs end when they are dropped.

pub(crate) mod access;
pub(crate) mod client;
pub(crate) mod pod;
