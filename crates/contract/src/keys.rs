//! The keys of the annotations that the state machine names. The operator's table declares these and all others.

pub const CONFIRM_DAMAGE: &str = "rivven.io/confirm-damage";
pub const CONFIRM_GAPS: &str = "rivven.io/confirm-gaps";
pub const CONFIRM_LOSS: &str = "rivven.io/confirm-loss";
pub const CONFIRM_MOVE: &str = "rivven.io/confirm-move";
pub const CONFIRM_OPEN: &str = "rivven.io/confirm-open";
pub const CONFIRM_SLOTS: &str = "rivven.io/confirm-slots";
pub const REVOKE: &str = "rivven.io/revoke";
