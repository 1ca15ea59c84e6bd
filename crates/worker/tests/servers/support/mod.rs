//! The programs that tests start. Each ends when it is dropped.

pub(crate) mod backup;
pub(crate) mod broker;
pub(crate) mod cdc;
pub(crate) mod certificate;
pub(crate) mod destinations;
pub(crate) mod lake;
pub(crate) mod minio;
pub(crate) mod mysql;
pub(crate) mod opensearch;
pub(crate) mod operator;
pub(crate) mod packs;
pub(crate) mod postgres;
pub(crate) mod process;
pub(crate) mod receiver;
pub(crate) mod relay;
pub(crate) mod rendered;
pub(crate) mod replay;
pub(crate) mod search;
pub(crate) mod stand_in;
mod template;
pub(crate) mod worker;
