//! Generates each Grafana dashboard from a short list of panels.

pub mod checks;
mod grafana;
mod rates;
pub mod readings;
mod table;

pub use table::DASHBOARDS;
