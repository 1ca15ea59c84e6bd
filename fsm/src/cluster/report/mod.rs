//! What a status says beside the cause of its phase. Each file returns findings, and none returns a step.

pub(super) mod authorities;
mod compaction;
pub(super) mod conditions;
pub(super) mod copies;
mod fullness;
mod limits;
pub(super) mod losses;
mod namespaces;
pub(super) mod outages;
mod room;
pub(super) mod serving;
pub(super) mod sidecars;
pub(super) mod warnings;
