//! Long tests that run one at a time, as those of [`crate::alone`] do.

mod applications;
mod commands;
mod formation;
mod hostile;
mod many;
mod network_policies;
mod nodes;
mod quiet;
mod restarts;
mod upgrade;
