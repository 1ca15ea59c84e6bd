//! Tests that measure time, count requests or change the nodes. They run one at a time, with the
//! cluster-wide operator.

mod lease;
mod operator;
mod rollout;
