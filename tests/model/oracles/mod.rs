//! What must hold whatever goes wrong. Which oracle is shown where stands in `docs/dev/tests.md`.

mod broker_answers;
mod deletion_order;
mod every_write;
mod faulty_answers;
mod lost_events;
mod misoperation;
mod paths;
mod rest;
mod views_of_the_past;
