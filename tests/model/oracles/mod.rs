//! Oracles: properties that must hold under any failure. `docs/dev/tests.md` lists them by number.
//!
//! `cargo test` runs each of them for the only broker, because that is what users have.

mod broker_answers;
mod cascades;
mod deletion_order;
mod edits;
mod every_write;
mod faulty_answers;
mod first_volume;
mod lost_events;
mod lost_volumes;
mod misoperation;
mod other_writers;
mod placement;
mod refused_writes;
mod rest;
mod views_of_the_past;
mod withdrawn;
mod wrong_fields;

#[cfg(feature = "long")]
mod long {
    mod paths;
}
