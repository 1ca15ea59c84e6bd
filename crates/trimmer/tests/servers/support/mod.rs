pub mod client;
pub mod disk;
pub mod files;
pub mod pod;
