//! From findings to a status.
//!
//! Two tables declare every [`Reason`] and [`ConditionType`]. The code of a kind returns [`Finding`]s, which
//! are plain values. One function composes the [`Status`] from them, and nothing can change it afterwards.

mod cause;
mod compose;
mod conditions;
mod confirmation;
mod finding;
mod ignored;
mod message;
mod reasons;
mod row;

pub use cause::Cause;
pub(crate) use compose::Assessment;
pub use compose::{Planned, Status};
pub use conditions::{ConditionStatus, ConditionType};
pub use confirmation::{Confirmation, Record, loss_id};
pub use finding::{Condition, Finding};
pub use ignored::Ignored;
pub use reasons::{Reason, Severity};
