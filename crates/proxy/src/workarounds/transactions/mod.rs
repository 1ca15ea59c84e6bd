//! Faults: the broker shows open transactions to `read_committed`, forgets aborts at a restart, lets an
//! abort hide committed records of other partitions, leaves out what the Python client publishes, and
//! allows five open transactions in all.
//!
//! So the broker gets plain records and no transaction. The proxy keeps the offsets of uncommitted
//! records in a journal, and removes them from the answers to `read_committed`.
//!
//! Bound: the limits in `coordinator` and `allowance`. At a limit, only the client that has reached it is
//! refused, and nothing is forgotten.

mod allowance;
mod coordinator;
mod in_flight;
mod journal;
mod ledger;
mod pruning;

pub(super) use coordinator::Transactions;
