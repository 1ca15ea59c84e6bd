//! Reads a typed object field by field, so that a malformed field hides no other.
//!
//! A recovery must see a backup's losses and the owner of its archive, also if a newer operator has written a phase
//! that this plugin does not know.

use std::collections::HashMap;

use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Value, json};
use serde_path_to_error::{Error, Segment};

/// The keys and indexes that lead to a field.
type Path = Vec<String>;

/// Replaces each malformed field with the first value that its type takes. `None` removes the field. An empty object
/// comes first, because it still shows that a section is there.
fn replacements() -> [Option<Value>; 6] {
    let (empty, time) = (json!({}), json!("1970-01-01T00:00:00Z"));
    [
        Some(empty),
        None,
        Some(json!("")),
        Some(json!(0)),
        Some(json!(false)),
        Some(time),
    ]
}

/// Fails only if it would have to drop the whole spec or status.
pub fn read<K: DeserializeOwned>(mut object: Value) -> Result<K, kube::Error> {
    let mut untried = HashMap::new();
    loop {
        let mut path = match serde_path_to_error::deserialize(&object) {
            Ok(typed) => return Ok(typed),
            Err(error) => path_of(&error),
        };
        let replacement = loop {
            let values = untried.entry(path.clone());
            match values.or_insert_with(|| replacements().into_iter()).next() {
                Some(replacement) => break replacement,
                None if path.pop().is_some() => {}
                None => break None,
            }
        };
        if path.len() < 2 && path.first().is_none_or(|it| object[it].is_object()) {
            // The message has no value, because a variable may hold a secret.
            let name = &object["metadata"]["name"];
            let message = format!(
                "{name} has a malformed {}",
                path.first().map_or("field", |it| it)
            );
            return Err(kube::Error::SerdeError(serde_json::Error::custom(message)));
        }
        if replace(&mut object, &path, replacement) {
            untried.clear();
        }
    }
}

fn path_of(error: &Error<serde_json::Error>) -> Path {
    let segments = error.path().iter().map_while(|segment| match segment {
        Segment::Map { key } => Some(key.clone()),
        Segment::Seq { index } => Some(index.to_string()),
        Segment::Enum { .. } | Segment::Unknown => None,
    });
    // serde names a missing field only in its message.
    let message = error.inner().to_string();
    let missing = message.strip_prefix("missing field `");
    let missing = missing.and_then(|it| Some(it.split_once('`')?.0.to_owned()));
    segments.chain(missing).collect()
}

/// Returns whether it has removed an item of a list, which changes the paths of the later items.
fn replace(object: &mut Value, path: &[String], replacement: Option<Value>) -> bool {
    let Some((last, parents)) = path.split_last() else {
        return false;
    };
    let parent = parents.iter().try_fold(object, |it, step| match it {
        Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
        _ => it.get_mut(step),
    });
    match (parent, last.parse::<usize>(), replacement) {
        (Some(Value::Object(fields)), _, Some(value)) => drop(fields.insert(last.clone(), value)),
        (Some(Value::Object(fields)), _, None) => drop(fields.remove(last)),
        (Some(Value::Array(items)), Ok(index), Some(value)) => items[index] = value,
        (Some(Value::Array(items)), Ok(index), None) => {
            items.remove(index);
            return true;
        }
        _ => {}
    }
    false
}

#[cfg(test)]
mod tests {
    use rivven_operator::api::{RivvenBackup, RivvenCluster};

    use super::*;

    #[test]
    fn the_neighbours_of_malformed_fields_keep_their_values() {
        let cluster: RivvenCluster = read(json!({
            "metadata": { "name": "x" },
            "spec": { "replicas": "two", "paused": true, "env": [[], 1, { "name": "A" }] },
            "status": { "phase": "New", "reason": "VolumeLost", "brokers": [{ "volume": { "bound": true } }] },
        }))
        .unwrap();
        assert!(cluster.spec.paused);
        assert_eq!(cluster.spec.env.last().unwrap().name, "A");
        assert!(crate::facts::has_blank_volume(&cluster));
    }

    #[test]
    fn a_spec_is_never_dropped_as_a_whole() {
        let spec = json!({ "clusterRef": { "name": "x" }, "destination": { "url": "u" }, "tolerations": "secret" });
        let read = read::<RivvenBackup>(json!({ "metadata": { "name": "b" }, "spec": spec }));
        let message = read.unwrap_err().to_string();
        assert!(message.ends_with("\"b\" has a malformed spec"), "{message}");
    }
}
