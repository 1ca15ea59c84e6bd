//! The check and the trimmer, with the released broker. Tests that mount a file system need root.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "helpers of tests fail as tests do"
)]

mod campaign;
mod compaction;
mod full_volume;
mod healthy;
mod open_files;
mod power_cuts;
mod repairs;
mod reserve;
mod space;
mod stored;
mod stored_volume;
mod support;
