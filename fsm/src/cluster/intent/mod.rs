//! Chooses among the plans, and asks for a phase. Each file outranks the next: `operations`, `spec`, `parts`, `phases`.

mod availability;
pub(super) mod foreign_scaling;
pub(super) mod operations;
pub(super) mod parts;
pub(super) mod phases;
mod spec;
