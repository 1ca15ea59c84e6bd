//! Counts the connections of each guest namespace, which can have any number of logins and addresses.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rivven_protocol::Response;

use super::limits;

/// Each connection holds a clone of the entry of its namespace.
#[derive(Default)]
pub(crate) struct Connections(Mutex<HashMap<String, Arc<()>>>);

/// Counts as a connection until it is dropped.
pub(crate) struct Connected {
    _entry: Arc<()>,
}

impl Connections {
    pub(crate) fn add(&self, namespace: &str) -> Result<Connected, Response> {
        let mut all = self.0.lock();
        all.retain(|_, entry| Arc::strong_count(entry) > 1);
        let entry = all.entry(namespace.to_owned()).or_default();
        let open = Arc::strong_count(entry) as u64 - 1;
        if open >= limits::connections() {
            return Err(limits::refusal(&format!(
                "namespace {namespace} already has {open} connections, which is the most for a guest: close some"
            )));
        }
        Ok(Connected {
            _entry: entry.clone(),
        })
    }
}
