//! Tests that measure time, count requests or change the nodes: nothing else runs meanwhile, and
//! one operator looks after every namespace.

mod formation;
mod hostile;
mod lease;
mod many;
mod network_policies;
mod operator;
mod quiet;
mod rollout;
