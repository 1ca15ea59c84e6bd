//! A refusal changes the row of plain `kubectl get`, and gives one Warning that names its field.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::support::play::Subject;
use crate::support::{EVENTS, World, condition, default_row, items, text};

/// What the model's worker says about every connector that it refuses. The real worker names the setting, and the
/// Warning must quote its verdict.
pub const VERDICT: &str = "invalid setting";

/// A restore that has not finished only waits for this Secret, and waiting for another object gets no Warning.
const WITHOUT_WARNING: &str = "RivvenRestore.source.secretName";

/// What a user sees of an object without any flag.
pub struct Seen {
    row: String,
    /// The Warnings about the object, by the name of the Event and the number of its repetition.
    warnings: BTreeMap<(String, u64), Value>,
}

/// Returns the condition that says that the spec, or a part of it, is refused.
pub fn refusal(status: &Value) -> Option<&Value> {
    let is_refusal = |it: &&Value| match it["type"].as_str() {
        Some("SpecAccepted" | "ConnectorsAccepted") => it["status"] == "False",
        Some("AclsApplied") => it["reason"] == "InvalidSpec",
        _ => false,
    };
    items(&status["conditions"]).find(is_refusal)
}

impl Seen {
    pub fn of(world: &World, (kind, resource, name): Subject) -> Self {
        let mut warnings = BTreeMap::new();
        for event in world.list(EVENTS) {
            if event["type"] == "Warning" && event["regarding"]["kind"] == kind {
                for repetition in 0..event["series"]["count"].as_u64().unwrap_or(1) {
                    let key = (text(&event["metadata"]["name"]), repetition);
                    warnings.insert(key, event.clone());
                }
            }
        }
        Self {
            row: default_row(&world.get(resource, name)),
            warnings,
        }
    }

    /// Checks what the user sees after an edit of `field`. `self` is what the user saw before.
    pub fn check_edit(&self, world: &World, subject: Subject, field: &str) -> Result<(), String> {
        let status = world.status(subject.1, subject.2);
        let Some(refusal) = refusal(&status) else {
            return Ok(());
        };
        let now = Self::of(world, subject);
        if now.row == self.row {
            return Err(format!("the refusal leaves the row as it was: {}", now.row));
        }
        // Other Warnings are about other facts, such as the failed pod before a rollback.
        let reasons =
            [&refusal["reason"], &condition(&status, "Ready")["reason"]].map(Value::clone);
        self.check_warning(&now, &reasons, field)
    }

    /// Checks that the edit has given one Warning with one of these reasons.
    pub fn check_warning(&self, now: &Self, reasons: &[Value], field: &str) -> Result<(), String> {
        let warnings: Vec<String> = (now.warnings.iter())
            .filter(|(key, it)| !self.warnings.contains_key(key) && reasons.contains(&it["reason"]))
            .map(|(_, it)| text(&it["note"]))
            .collect();
        // A list or a block may be refused as a whole.
        let mut names = field.split('.').skip(1).chain([VERDICT]);
        match (&warnings[..], field) {
            ([], WITHOUT_WARNING) => Ok(()),
            ([only], _) if field != WITHOUT_WARNING && names.any(|it| only.contains(it)) => Ok(()),
            _ => Err(format!("{}: the Warnings are {warnings:?}", now.row)),
        }
    }
}
