//! What the released broker and the test broker must answer.
#![cfg(test)]

mod applications;
mod checks;
mod failover;
mod kill;
mod load;
#[cfg(target_os = "linux")]
mod long;
mod loss;
mod released;
mod retention;
