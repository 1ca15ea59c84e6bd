//! RivvenRestore.

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod render;
pub(crate) mod status;
