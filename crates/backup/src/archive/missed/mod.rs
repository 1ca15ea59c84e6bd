//! Records that the broker deleted before a backup had saved them, or whose file cannot be repaired.
//!
//! The run that goes on behind such records first writes a file `missed/NUMBER-RECORDS-HASH.json`.
//! No later run could detect them, and the restore points around them expire. The finding is reported
//! until a person confirms it, which writes `missed/NUMBER.confirmed`.

mod findings;
mod offsets;

pub(crate) use findings::{Findings, is_id, without_gaps};
pub(crate) use offsets::{Missed, summarize};
pub(crate) use rivven_contract::backup::Missed as Summary;
