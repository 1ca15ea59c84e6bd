//! Tests that measure time, count requests or change the nodes. They run one at a time, with the
//! cluster-wide operator.

mod formation;
mod hostile;
mod lease;
mod many;
mod network_policies;
mod nodes;
mod operator;
mod quiet;
mod rollout;
