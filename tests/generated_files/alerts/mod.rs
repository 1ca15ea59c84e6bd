//! The alerts, and their cases for `promtool test rules`.

mod alert;
pub mod cases;
pub mod incidents;
mod promtool;
pub mod rules;
mod table;

pub use alert::MANUAL;
pub use promtool::labels;
