//! What the proxy has found lost.

#[derive(Clone)]
pub(crate) struct Loss {
    /// People acknowledge a loss by this, so it must stay the same in later releases.
    pub(super) id: String,
    pub(super) message: String,
}
