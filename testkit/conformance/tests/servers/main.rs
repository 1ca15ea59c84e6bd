//! What the released broker and the test broker must answer.
#![cfg(test)]

mod applications;
mod checks;
mod failover;
mod kill;
mod load;
mod loss;
mod released;
mod retention;
