//! Parses custom resources one by one, so that a malformed object does not hide the others.
//!
//! `serde_json` rejects a whole response that is nested more than 128 levels deep, and the API
//! server stores 10 000. One deep `config` would hide every RivvenConnect from a starting operator.

use std::borrow::Cow;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::DeserializeGuard;
use kube::core::error_boundary::InvalidObject;
use kube::runtime::watcher;
use serde::de::{DeserializeOwned, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

use crate::k8s::remembered::restore;
use crate::names;

/// An object nested this deep is malformed. The limit leaves room for the enclosing list.
const LEVELS: usize = 120;

/// A spec that takes more memory than this is malformed. It is enough for about 300 connectors.
const MAX_BYTES: usize = 512 * 1024;
/// What a field of a status may take if the whole status is too large.
const MAX_STATUS_FIELD_BYTES: usize = 8 * 1024;

/// The metadata fields that the operator reads. It reads no owner, and only the label of a rehearsal.
const KEPT_METADATA: [&str; 9] = [
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "finalizers",
    "annotations",
];

/// An object as JSON, cut off at the depth limit and without `managedFields`, which are unused and
/// nested deeper than the fields that they describe.
#[derive(Clone, Debug)]
pub struct Shallow(pub Value);

impl<'de> Deserialize<'de> for Shallow {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut object = Levels(LEVELS).deserialize(deserializer)?;
        restore(&mut object);
        Ok(Self(object))
    }
}

impl Shallow {
    /// Returns the object's metadata.
    pub fn metadata(&self) -> ObjectMeta {
        ObjectMeta::deserialize(&self.0["metadata"]).unwrap_or_default()
    }

    /// Returns the typed object, or the reason why it is malformed.
    pub fn read<K: DeserializeOwned>(&self) -> Result<K, String> {
        if depth(&self.0) >= LEVELS {
            return Err(format!(
                "{} is nested {LEVELS} levels deep or more",
                deepest(&self.0)
            ));
        }
        serde_path_to_error::deserialize(&self.0)
            .map_err(|error| format!("{}: {}", error.path(), error.inner()))
    }
}

impl Shallow {
    /// Drops the fields that no cache needs, because a user could fill the operator's memory with
    /// them. Fails if the spec is too large.
    pub(crate) fn lean(&mut self) -> Result<(), String> {
        if let Some(metadata) = self.0.get_mut("metadata").and_then(Value::as_object_mut) {
            let labels = metadata.remove("labels").unwrap_or_default();
            metadata.retain(|field, _| KEPT_METADATA.contains(&field.as_str()));
            if let Some(cluster) = labels.get(names::REHEARSAL_OF) {
                metadata.insert("labels".into(), json!({ names::REHEARSAL_OF: cluster }));
            }
            if let Some(annotations) = metadata
                .get_mut("annotations")
                .and_then(Value::as_object_mut)
            {
                annotations.retain(|key, _| key.starts_with(names::PREFIX));
            }
        }
        if memory_of(&self.0["status"]) > MAX_BYTES {
            shorten_status(&mut self.0["status"]);
        }
        if memory_of(&self.0["spec"]) <= MAX_BYTES {
            return Ok(());
        }
        let spec = &self.0["spec"];
        // Keep enough to find the object that manages a topic.
        self.0["spec"] =
            json!({ "clusterRef": spec["clusterRef"], "topicName": spec["topicName"] });
        Err(format!(
            "spec takes more than {} KiB of memory: divide it among several objects",
            MAX_BYTES / 1024
        ))
    }
}

impl<K: DeserializeOwned> From<Shallow> for DeserializeGuard<K> {
    fn from(mut object: Shallow) -> Self {
        let read = object.lean().and_then(|()| object.read());
        Self(read.map_err(|error| InvalidObject {
            error,
            metadata: object.metadata(),
        }))
    }
}

/// A watched object, parsed through [`Shallow`]. kube's own guard parses all levels first.
#[derive(Clone, Debug)]
pub struct Each<K>(pub K);

impl<K> Each<K> {
    /// Unwraps the object in an event.
    pub fn of(event: watcher::Event<Self>) -> watcher::Event<K> {
        match event {
            watcher::Event::Apply(Self(object)) => watcher::Event::Apply(object),
            watcher::Event::Delete(Self(object)) => watcher::Event::Delete(object),
            watcher::Event::InitApply(Self(object)) => watcher::Event::InitApply(object),
            watcher::Event::Init => watcher::Event::Init,
            watcher::Event::InitDone => watcher::Event::InitDone,
        }
    }
}

impl<'de, K: From<Shallow>> Deserialize<'de> for Each<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Shallow::deserialize(deserializer)?.into()))
    }
}

impl<K: Resource> Resource for Each<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(of: &K::DynamicType) -> Cow<'_, str> {
        K::kind(of)
    }

    fn group(of: &K::DynamicType) -> Cow<'_, str> {
        K::group(of)
    }

    fn version(of: &K::DynamicType) -> Cow<'_, str> {
        K::version(of)
    }

    fn plural(of: &K::DynamicType) -> Cow<'_, str> {
        K::plural(of)
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

/// Parses this many levels and skips deeper ones, which needs no stack.
struct Levels(usize);

impl<'de> DeserializeSeed<'de> for Levels {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.0 == 0 {
            return IgnoredAny::deserialize(deserializer).map(|_| Value::Null);
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Levels {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut all = Vec::new();
        while let Some(item) = items.next_element_seed(Self(self.0 - 1))? {
            all.push(item);
        }
        Ok(all.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut all = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            // They can be half of an object, so they are not even built.
            if self.0 == LEVELS - 1 && name == "managedFields" {
                fields.next_value::<IgnoredAny>()?;
                continue;
            }
            all.insert(name, fields.next_value_seed(Self(self.0 - 1))?);
        }
        Ok(all.into())
    }
}

/// Estimates the memory that a value takes, in bytes.
fn memory_of(value: &Value) -> usize {
    let inner = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(memory_of).sum(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| size_of::<String>() + name.len() + memory_of(field))
            .sum(),
        _ => 0,
    };
    size_of::<Value>() + inner
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Returns the first four segments of the deepest path, such as `spec.sources[0].config`.
fn deepest(object: &Value) -> String {
    let (mut path, mut at) = (String::new(), object);
    for _ in 0..4 {
        at = match at {
            Value::Object(fields) => {
                let Some((name, field)) = fields.iter().max_by_key(|(_, field)| depth(field))
                else {
                    break;
                };
                path = if path.is_empty() {
                    name.clone()
                } else {
                    format!("{path}.{name}")
                };
                field
            }
            Value::Array(items) => {
                let Some((index, item)) =
                    items.iter().enumerate().max_by_key(|(_, item)| depth(item))
                else {
                    break;
                };
                path = format!("{path}[{index}]");
                item
            }
            _ => break,
        }
    }
    path
}

/// The next reconcile rewrites the status, but removes only the fields that it has seen. So each list keeps an item.
fn shorten_status(status: &mut Value) {
    let Some(fields) = status.as_object_mut() else {
        return;
    };
    fields.retain(|_, field| {
        if let Value::Array(items) = field {
            items.truncate(1);
        }
        memory_of(field) <= MAX_STATUS_FIELD_BYTES
    });
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use kube::core::ObjectList;
    use serde_json::json;

    use super::*;
    use crate::api::RivvenConnect;

    /// Builds JSON text, because it is nested deeper than `serde_json` can handle as a value.
    fn connect(name: &str, levels: usize) -> String {
        let config = format!("{}1{}", "{\"a\":".repeat(levels), "}".repeat(levels));
        let source = format!(
            r#"{{"name":"s","connector":"datagen","topic":"t","config":{{"b":{config}}}}}"#
        );
        let fields = format!(r#"[{{"fieldsV1":{{"f:spec":{{"f:sources":{config}}}}}}}]"#);
        format!(
            r#"{{"metadata":{{"name":"{name}","managedFields":{fields}}},"spec":{{"clusterRef":{{"name":"x"}},"sources":[{source}]}}}}"#
        )
    }

    #[test]
    fn deeply_nested_object_does_not_hide_others() {
        let items = [
            connect("flat", 3),
            connect("deep", 125),
            connect("deepest", 9_900),
            connect("last", 100),
        ];
        let list = format!(r#"{{"metadata":{{}},"items":[{}]}}"#, items.join(","));
        let list: ObjectList<Each<DeserializeGuard<RivvenConnect>>> =
            serde_json::from_str(&list).unwrap();
        let names: Vec<&str> = list
            .iter()
            .map(|connect| connect.meta().name.as_deref().unwrap())
            .collect();
        assert_eq!(names, ["flat", "deep", "deepest", "last"]);
        let readable: Vec<bool> = list.iter().map(|connect| connect.0.0.is_ok()).collect();
        assert_eq!(readable, [true, false, false, true]);
        let error = &list.items[1].0.0.as_ref().unwrap_err().error;
        assert_eq!(
            error,
            "spec.sources[0].config is nested 120 levels deep or more"
        );
        assert!(list.items[0].meta().managed_fields.is_none());
    }

    #[test]
    fn oversized_fields_are_not_cached() {
        let long = "x".repeat(MAX_BYTES);
        let object = |config: &str, message: &str| {
            let source = json!({ "name": "s", "connector": "datagen", "topic": "t", "config": { "a": config } });
            json!({
                "metadata": {
                    "name": "c", "labels": { "a": "b" }, "finalizers": ["f"],
                    "annotations": { "note": long, "rivven.io/restarted-at": "1" },
                },
                "spec": { "clusterRef": { "name": "x" }, "sources": [source] },
                "status": { "phase": "Ready", "message": message },
            })
        };
        let read = |object| {
            let Each(DeserializeGuard::<RivvenConnect>(read)) =
                serde_json::from_value(object).unwrap();
            read.map_err(Box::new)
        };
        let connect = read(object("short", &long)).unwrap();
        let (annotations, status) = (
            connect.metadata.annotations.unwrap(),
            connect.status.unwrap(),
        );
        assert_eq!(annotations.len(), 1);
        assert_eq!(connect.metadata.labels, None);
        assert_eq!(connect.metadata.finalizers.unwrap().len(), 1);
        assert!(status.phase.is_some() && status.message.is_none());

        let refused = read(object(&long, "short")).unwrap_err();
        assert!(refused.error.starts_with("spec takes more than 512 KiB"));
        assert_eq!(refused.metadata.annotations.unwrap().len(), 1);
        // Each number takes only two bytes as text, but far more in memory.
        let many = json!({ "a": vec![1; MAX_BYTES / 8] });
        let mut object = object("short", "short");
        object["spec"]["sources"][0]["config"] = many;
        read(object).unwrap_err();
    }

    #[test]
    fn parse_error_names_the_field() {
        let object = json!({ "metadata": { "name": "c" }, "spec": { "clusterRef": { "name": "x" }, "replicas": "two" } });
        let Each(DeserializeGuard::<RivvenConnect>(read)) = serde_json::from_value(object).unwrap();
        let unreadable = read.unwrap_err();
        assert!(
            unreadable.error.starts_with("spec.replicas: "),
            "{}",
            unreadable.error
        );
        assert_eq!(unreadable.metadata.name.as_deref(), Some("c"));
    }
}
