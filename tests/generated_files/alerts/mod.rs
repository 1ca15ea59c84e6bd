//! The alerts, and their cases for `promtool test rules`.

mod alert;
pub mod cases;
mod faults;
pub mod incidents;
mod promtool;
pub mod rules;
mod silences;
mod table;

pub use alert::MANUAL;
pub use faults::fault;
pub use promtool::labels;
pub use table::all;
