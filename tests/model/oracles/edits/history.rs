//! Generates edits. The specs of an installation are one value, with the keys `cluster`, `connect` and `topic`.

use rivven_operator::api::crds;
use rivven_test_support::commits::draw;
use serde_json::{Value, json};

use super::installation::KINDS;
use crate::support::examples::{CATALOG, differing, set};

/// The API server refuses an edit of these.
pub const IMMUTABLE: [&str; 2] = ["/topic/clusterRef", "/topic/topicName"];

/// The operator passes Kubernetes' own types on as a whole.
pub const WHOLE: [&str; 5] = [
    "/affinity",
    "/env",
    "/resources",
    "/tolerations",
    "/topologySpreadConstraints",
];

/// The seconds until the next edit: none, during the check of a pod, during its restart, and after it.
const PAUSES: [u64; 4] = [0, 3, 9, 45];

#[derive(Clone)]
pub struct Edit {
    pub what: String,
    pub specs: Value,
    /// The specs as they would be without the wrong edits.
    pub corrected: Value,
    pub seconds: u64,
}

impl Edit {
    fn to_example(name: &str) -> Self {
        let specs = &CATALOG.examples[name];
        Self {
            what: format!("the example {name}"),
            specs: specs.clone(),
            corrected: specs.clone(),
            seconds: 0,
        }
    }
}

/// Returns an example, followed by `count` edits.
pub fn generate(seed: u64, count: usize) -> Vec<Edit> {
    let names: Vec<_> = CATALOG.examples.keys().map(String::as_str).collect();
    let mut drawn = 0_u32;
    let mut below = |choices: usize| {
        drawn += 1;
        usize::try_from(draw(seed, drawn, choices as u64)).unwrap()
    };
    let mut history = vec![Edit::to_example(names[below(names.len())])];
    while history.len() <= count {
        let mut edit = history.last().unwrap().clone();
        let example = Edit::to_example(names[below(names.len())]);
        match below(8) {
            0 => edit = example,
            1 => {
                let nth = below(history.len());
                edit = history[nth].clone();
                edit.what = format!("a revert to {nth}");
            }
            2 | 3 => {
                let (path, value) = &CATALOG.wrong[below(CATALOG.wrong.len())];
                set(&mut edit.specs, path, value);
                edit.what = format!("{path} = {value}, which is wrong");
            }
            _ => {
                let fields = differing("", &edit.corrected, &example.specs);
                if fields.is_empty() {
                    continue;
                }
                let path = &fields[below(fields.len())];
                let value = example.specs.pointer(path).unwrap_or(&Value::Null);
                set(&mut edit.specs, path, value);
                set(&mut edit.corrected, path, value);
                edit.what = format!("{path} = {value}");
            }
        }
        edit.seconds = PAUSES[below(PAUSES.len())];
        history.push(edit);
    }
    history
}

/// Returns the fields of a schema that none of `values` has.
pub fn unset(path: &str, schema: &Value, values: &[&Value]) -> Vec<String> {
    if values.is_empty() {
        return vec![path.to_owned()];
    }
    if WHOLE.iter().any(|it| path.ends_with(it)) {
        return Vec::new();
    }
    if let Some(item) = schema.get("items") {
        let items = values.iter().filter_map(|it| it.as_array()).flatten();
        return unset(path, item, &items.collect::<Vec<_>>());
    }
    let below = |(name, field): (&String, &Value)| {
        let values: Vec<_> = values.iter().filter_map(|it| it.get(name)).collect();
        unset(&format!("{path}/{name}"), field, &values)
    };
    schema["properties"]
        .as_object()
        .into_iter()
        .flatten()
        .flat_map(below)
        .collect()
}

#[test]
fn every_field_of_the_crds_is_edited() {
    let mut all: Vec<Value> = CATALOG.examples.values().cloned().collect();
    for (path, value) in &CATALOG.wrong {
        let mut specs = Value::Null;
        set(&mut specs, path, value);
        all.push(specs);
    }
    let crds = crds();
    for (key, (kind, ..)) in KINDS {
        let crd = json!(crds.iter().find(|it| it.spec.names.kind == kind).unwrap());
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        assert!(schema["properties"].is_object());
        let specs: Vec<_> = all.iter().map(|it| &it[key]).collect();
        let mut fields = unset(&format!("/{key}"), schema, &specs);
        fields.retain(|field| !IMMUTABLE.iter().any(|it| field.starts_with(it)));
        assert!(fields.is_empty(), "add to examples.yaml: {fields:?}");
    }
}
