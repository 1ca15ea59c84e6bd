//! Logging that clients cannot flood.

use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivven_protocol::MAX_NAME_LEN;
use tracing_subscriber::EnvFilter;

const WARNINGS_PER_SECOND: u64 = 5;

pub(crate) fn init() {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into()))
        .with_ansi(false)
        .with_target(false)
        .with_writer(std::io::stderr)
        .init();
}

/// Logs a warning that a client can cause, unless there were many in this second.
pub(crate) fn limited(message: impl Display) {
    static WINDOW: Mutex<Option<(Instant, u64)>> = Mutex::new(None);
    let mut window = WINDOW.lock();
    window.take_if(|(start, _)| start.elapsed() >= Duration::from_secs(1));
    let (_, count) = window.get_or_insert_with(|| (Instant::now(), 0));
    *count += 1;
    match *count {
        ..WARNINGS_PER_SECOND => tracing::warn!("{message}"),
        WARNINGS_PER_SECOND => tracing::warn!("{message} (no more warnings in this second)"),
        _ => {}
    }
}

/// A name from a client, cut short and made safe for logs and terminals.
pub(crate) fn printable(name: &str) -> String {
    name[..name.floor_char_boundary(MAX_NAME_LEN)].replace(char::is_control, "?")
}
