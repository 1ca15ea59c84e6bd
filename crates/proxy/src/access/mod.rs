//! Logins and access rules.

mod caller;
mod failures;
mod gate;
mod identity;
mod needs;
mod passwords;
mod policy;
mod producers;
mod refusals;

pub(crate) use caller::{Caller, LOGIN_REQUIRED};
pub(crate) use gate::Gate;
pub(crate) use identity::Identity;
pub(crate) use needs::{Need, needs};
pub(crate) use policy::PolicyFile;
pub(crate) use producers::ProducerIds;
