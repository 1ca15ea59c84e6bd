//! The state machine of a RivvenUser. [`decide()`] takes an [`Observation`], and chooses the next [`Step`].

mod decide;
mod guards;
mod observation;
mod restrictions;
mod revocation;
mod step;
mod turn;

pub use decide::decide;
pub use observation::{ClusterAccess, Connection, Observation, PasswordState, Rotation};
pub use restrictions::{Delay, Restrictions};
pub use revocation::{Replacement, Revocation, RevocationRequest, ValidPasswords};
pub use step::Step;
pub use turn::Turn;
