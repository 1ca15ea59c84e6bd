//! What a program decides about its client.

use std::time::Duration;

use http::HeaderMap;

use crate::error::Remedies;

/// The options of a client.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub(crate) remedies: &'static Remedies,
    pub(crate) read_pause: fn(&HeaderMap) -> Option<Duration>,
    pub(crate) is_patient: bool,
}

impl Options {
    /// Ignores the pauses that a store asks for.
    pub const fn new(remedies: &'static Remedies) -> Self {
        Self::with_pauses(remedies, |_| None)
    }

    /// Obeys the pause that `read_pause` finds in a temporary refusal. The client waits for a short one
    /// itself. A long one ends its retries, so that the program can report it and wait: see
    /// [`requested_pause`](crate::requested_pause).
    pub const fn with_pauses(
        remedies: &'static Remedies,
        read_pause: fn(&HeaderMap) -> Option<Duration>,
    ) -> Self {
        Self {
            remedies,
            read_pause,
            is_patient: false,
        }
    }

    /// For a builder with [`patient_retries`](crate::patient_retries). The client soon ends those retries
    /// if the address has never answered, and it gives a listing as much time as a large upload.
    #[must_use]
    pub const fn patient(mut self) -> Self {
        self.is_patient = true;
        self
    }
}
