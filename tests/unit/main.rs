//! Unit tests of the operator: the API types, rendering, and the process around the controllers.
#![cfg(test)]

#[path = "../../testkit/specs/mod.rs"]
mod generate;

mod api_requested;
mod api_samples;
mod api_schema;
mod connect_config;
mod connect_render;
mod documents;
mod imports;
mod kinds;
mod process_chart;
mod process_cli;
mod process_client;
mod process_leader;
mod process_servers;
mod public_roots;
mod render;
mod reports;
mod revision;
mod stored_json;
mod versions;
mod workflows;

/// Overrides the top-level fields of a JSON object.
fn extend(object: &mut serde_json::Value, fields: &serde_json::Value) {
    let fields = fields.as_object().unwrap().clone();
    object.as_object_mut().unwrap().extend(fields);
}
