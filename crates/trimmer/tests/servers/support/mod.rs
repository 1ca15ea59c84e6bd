pub mod client;
pub mod files;
pub mod keys;
pub mod pod;
