//! The logins and access rules of a cluster whose proxy checks them, as the other kinds need them.
//! `crate::access` writes them.

pub(crate) mod certificates;
pub(crate) mod logins;
pub(crate) mod quotas;
pub(crate) mod roles;
pub(crate) mod state;
pub(crate) mod tenants;
pub(crate) mod topics;
