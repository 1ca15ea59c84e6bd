//! RivvenBackup.

pub(crate) mod execute;
pub(crate) mod observe;
pub mod render;
pub(crate) mod status;
