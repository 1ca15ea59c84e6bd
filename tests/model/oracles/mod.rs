//! Oracles: properties that must hold under any failure. `docs/dev/tests.md` lists them by number.

mod deletion_order;
mod every_write;
mod faulty_answers;
mod rest;

#[cfg(feature = "long")]
mod long {
    mod broker_answers;
    mod lost_events;
    mod misoperation;
    mod paths;
    mod views_of_the_past;
}
