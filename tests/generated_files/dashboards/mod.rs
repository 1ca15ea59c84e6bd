//! Generates each Grafana dashboard from a short list of panels.

pub mod checks;
mod grafana;
mod table;

pub use table::DASHBOARDS;
