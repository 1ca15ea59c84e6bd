//! Compresses cached objects, with a similar object as the dictionary. There may be thousands of
//! similar ones, and when parsed, a topic takes more than 4 KiB and a StatefulSet about 30 KiB.

use std::any::type_name;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use lz4_flex::block::{
    compress_prepend_size_with_dict, decompress_size_prepended_with_dict, uncompressed_size,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use super::shallow::Shallow;
use crate::api::RivvenTopic;

/// A compressed object in a watch cache.
#[derive(Clone, Debug)]
pub struct Packed<K> {
    /// Name, namespace, uid, resource version and generation, and what the kind is selected by.
    meta: ObjectMeta,
    /// The object as compressed JSON. A topic lacks the fields that `meta` has.
    compressed: Box<[u8]>,
    dictionary: Arc<[u8]>,
    /// The reason why the object was truncated.
    error: Option<Box<str>>,
    kind: PhantomData<fn() -> K>,
}

/// The current dictionary of each kind: the last text that compressed badly with the one before.
static DICTIONARIES: Mutex<BTreeMap<&str, Arc<[u8]>>> = Mutex::new(BTreeMap::new());

/// Returns the compressed `text` and its dictionary.
fn pack(kind: &'static str, text: &str) -> (Box<[u8]>, Arc<[u8]>) {
    let mut dictionaries = DICTIONARIES.lock();
    let last = dictionaries.entry(kind).or_default();
    let mut compressed = compress_prepend_size_with_dict(text.as_bytes(), last);
    if compressed.len() > text.len() / 4 {
        *last = text.as_bytes().into();
        compressed = compress_prepend_size_with_dict(text.as_bytes(), last);
    }
    // A copy, because the allocator may keep a shrunk buffer at its old size.
    (compressed.as_slice().into(), Arc::clone(last))
}

impl<K: Serialize> Packed<K> {
    /// Compresses an object. `meta` stays readable without unpacking it.
    #[allow(clippy::expect_used, reason = "the object was parsed from JSON")]
    pub(crate) fn of(object: &K, meta: ObjectMeta) -> Self {
        let text = serde_json::to_string(object).expect("a Kubernetes object is JSON");
        let (compressed, dictionary) = pack(type_name::<K>(), &text);
        Self {
            meta,
            compressed,
            dictionary,
            error: None,
            kind: PhantomData,
        }
    }
}

impl<K> Packed<K>
where
    K: Resource<DynamicType = ()> + DeserializeOwned,
{
    /// Returns the object, or the reason why it is malformed.
    pub fn unpack(&self) -> Result<K, String> {
        if let Some(why) = &self.error {
            return Err(why.to_string());
        }
        let text = self.text()?;
        let mut object = serde_json::from_str::<K>(&text).or_else(|_| {
            // Parse again, for an error message that names the field.
            serde_json::from_str::<Shallow>(&text)
                .map_err(|error| error.to_string())?
                .read()
        })?;
        self.name(object.meta_mut());
        Ok(object)
    }
}

impl Packed<RivvenTopic> {
    /// Returns a topic with only its metadata, `clusterRef` and `topicName`. A malformed object
    /// still exists, and must be found when the owner of a topic is looked up.
    pub fn outline(&self) -> Option<RivvenTopic> {
        let Shallow(object) = serde_json::from_str(&self.text().ok()?).ok()?;
        let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
        let reference = json!({ "name": text("/spec/clusterRef/name")?, "namespace": text("/spec/clusterRef/namespace") });
        let mut topic: RivvenTopic = serde_json::from_value(json!({
            "apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": object["metadata"],
            "spec": { "clusterRef": reference, "topicName": text("/spec/topicName") },
        }))
        .ok()?;
        self.name(topic.meta_mut());
        Some(topic)
    }

    /// Returns the topic, or its outline if it is malformed.
    pub fn at_least_outline(&self) -> Option<RivvenTopic> {
        self.unpack().ok().or_else(|| self.outline())
    }
}

impl<K> Packed<K> {
    /// Returns an object that [`Self::of`] has compressed, typed or as a `Value`. A panic fails one
    /// reconcile, whereas `None` would report an existing object as deleted.
    #[allow(clippy::expect_used, reason = "this process wrote the text")]
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> T {
        let text = self.text().expect("a cached object decompresses");
        serde_json::from_str(&text).expect("a cached object parses")
    }

    pub(super) fn unpacked_bytes(&self) -> usize {
        uncompressed_size(&self.compressed).map_or(0, |(bytes, _)| bytes)
    }

    /// Checks the encoding once, which the parser would do for each string.
    fn text(&self) -> Result<String, String> {
        let bytes = decompress_size_prepended_with_dict(&self.compressed, &self.dictionary)
            .map_err(|error| error.to_string())?;
        String::from_utf8(bytes).map_err(|error| error.to_string())
    }

    /// Restores the metadata that is stored outside the compressed text.
    fn name(&self, meta: &mut ObjectMeta) {
        let known = self.meta.clone();
        (meta.name, meta.namespace, meta.uid) = (known.name, known.namespace, known.uid);
        (meta.resource_version, meta.generation) = (known.resource_version, known.generation);
    }
}

impl<K> From<Shallow> for Packed<K> {
    fn from(mut shallow: Shallow) -> Self {
        let error = shallow.lean().err().map(String::into_boxed_str);
        let mut meta = ObjectMeta::default();
        // The watch looks for an orphaning deletion in each event, without unpacking it.
        if shallow.0["metadata"]["deletionTimestamp"].is_string() {
            let all = shallow.metadata();
            meta.deletion_timestamp = all.deletion_timestamp;
            meta.finalizers = all.finalizers;
        }
        let Shallow(mut object) = shallow;
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            meta.generation = metadata
                .remove("generation")
                .and_then(|generation| generation.as_i64());
            let mut take = |key: &str| match metadata.remove(key) {
                Some(Value::String(text)) => Some(text),
                _ => None,
            };
            (meta.name, meta.namespace, meta.uid) = (take("name"), take("namespace"), take("uid"));
            meta.resource_version = take("resourceVersion");
        }
        let (compressed, dictionary) = pack(type_name::<K>(), &object.to_string());
        Self {
            meta,
            compressed,
            dictionary,
            error,
            kind: PhantomData,
        }
    }
}

impl<'de, K> Deserialize<'de> for Packed<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Shallow::deserialize(deserializer).map(Self::from)
    }
}

impl<K: Resource<DynamicType = ()>> Resource for Packed<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind((): &()) -> Cow<'_, str> {
        K::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        K::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        K::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        K::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::RivvenTopic;

    fn packed(spec: &Value) -> Packed<RivvenTopic> {
        let annotations = json!({ "a": "b", "rivven.io/adopt": "true" });
        let metadata = json!({ "name": "t", "uid": "u", "annotations": annotations, "managedFields": [{ "manager": "m" }] });
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
    }

    #[test]
    fn round_trip_drops_only_unused_metadata() {
        let packed = packed(&json!({ "clusterRef": { "name": "x" }, "partitions": 3 }));
        assert_eq!(
            (packed.meta().name.as_deref(), packed.meta().uid.as_deref()),
            (Some("t"), Some("u"))
        );
        let topic = packed.unpack().unwrap();
        assert_eq!(
            (topic.spec.cluster_ref.name.as_str(), topic.spec.partitions),
            ("x", Some(3))
        );
        assert_eq!(topic.metadata.annotations.unwrap().len(), 1);
        assert!(topic.metadata.managed_fields.is_none());
    }

    #[test]
    fn similar_topics_compress_well() {
        let size = |nth: usize| {
            let message =
                format!("topic t-{nth} was read back: 1 partitions, configuration as wanted");
            let condition =
                |kind: &str| json!({ "type": kind, "status": "True", "message": message });
            let status = json!({ "message": message, "conditions": [condition("Ready"), condition("SpecAccepted")] });
            let object = json!({ "metadata": { "name": nth }, "spec": { "clusterRef": { "name": "x" } }, "status": status });
            let packed: Packed<RivvenTopic> = serde_json::from_value(object.clone()).unwrap();
            assert_eq!(
                packed.text().unwrap().len(),
                object.to_string().len() - format!("\"name\":{nth}").len()
            );
            packed.compressed.len()
        };
        size(0);
        assert!((1000..2000).all(|nth| size(nth) < 64), "{}", size(1000));
    }

    #[test]
    fn kinds_that_alternate_keep_their_dictionaries() {
        let texts =
            [0..200, 500..700].map(|numbers| json!(numbers.collect::<Vec<_>>()).to_string());
        let dictionaries = || [pack("one", &texts[0]).1, pack("other", &texts[1]).1];
        for (first, second) in dictionaries().iter().zip(&dictionaries()) {
            assert!(Arc::ptr_eq(first, second));
        }
    }

    #[test]
    fn oversized_topic_is_still_found_by_name() {
        let labels = json!({ "a": "x".repeat(1 << 20) });
        let packed = packed(
            &json!({ "clusterRef": { "name": "x" }, "topicName": "orders", "topicLabels": labels }),
        );
        assert!(packed.unpack().unwrap_err().starts_with("spec takes more"));
        assert!(packed.compressed.len() + packed.dictionary.len() < 4096);
        assert_eq!(packed.at_least_outline().unwrap().topic_name(), "orders");
    }

    #[test]
    fn malformed_topic_keeps_its_name_and_reports_the_error() {
        let packed = packed(&json!({ "clusterRef": 1 }));
        assert_eq!(packed.meta().name.as_deref(), Some("t"));
        let words = packed.unpack().unwrap_err();
        assert!(
            words.contains("ClusterRef") && !words.contains("column"),
            "{words}"
        );
    }
}
