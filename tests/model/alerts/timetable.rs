//! The minutes in which things happen in a recording.

/// The minute in which an incident begins.
pub const BEGIN: usize = 2;
/// The second incident of a pair begins this much later, when the first has raised its usual alert.
pub const DELAY: usize = 20;
/// The minute of the repair. By then the second incident of a pair has lasted longer than any alert waits.
pub const REPAIR: usize = BEGIN + DELAY + 66;
/// The minutes of an incident that is recorded alone. A pair ends before the repair.
pub const END: usize = REPAIR + 34;
