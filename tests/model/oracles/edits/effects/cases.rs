//! Derives the cases from the examples, the CRDs and the table of annotations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use rivven_contract::pattern::matches;
use rivven_operator::annotations;
use rivven_operator::api::crds;
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::ONLY_GROW;
use super::super::history::{IMMUTABLE, WHOLE, unset};
use super::installation::{KINDS, subject};
use crate::support::examples::CATALOG;

#[derive(Deserialize)]
struct Additions {
    examples: BTreeMap<String, BTreeMap<String, Value>>,
    switches: BTreeMap<String, Value>,
    edits: Vec<(String, BTreeMap<String, Value>, String, Value)>,
    annotations: BTreeMap<String, String>,
}

static ADDITIONS: LazyLock<Additions> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("catalog.yaml")).unwrap());

/// The schema of each spec, by the key of its kind.
static SCHEMAS: LazyLock<Value> = LazyLock::new(|| {
    let crds = crds();
    let schema = |kind: &str| {
        let mut crd = json!(crds.iter().find(|it| it.spec.names.kind == kind).unwrap());
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take()
    };
    KINDS
        .iter()
        .map(|(key, (kind, ..))| (*key, schema(kind)))
        .collect()
});

/// One edit. The specs have the cluster and the edited kind, and its annotations under `annotations`.
pub struct Case {
    /// The situation and what is set, such as `off: /cluster/tls/dnsNames`.
    pub title: String,
    /// The word by which a status names the setting.
    pub name: String,
    /// The specs to install. Consecutive cases with the same ones share an installation.
    pub installed: Value,
    pub before: Value,
    pub after: Value,
}

impl Case {
    /// Sets a field in an installation that has never had it.
    fn setting(situation: &str, before: Value, pointer: &str, value: &Value) -> Self {
        Self {
            title: format!("{situation}: {}", without_indices(pointer)),
            name: pointer.rsplit('/').next().unwrap().to_owned(),
            after: with(&before, pointer, value),
            installed: before.clone(),
            before,
        }
    }

    fn stopped(self) -> Self {
        let stop = |specs| with(specs, "/cluster/stopped", &json!(true));
        Self {
            before: stop(&self.before),
            after: stop(&self.after),
            ..self
        }
    }
}

/// A field that an example sets.
struct Field {
    pointer: String,
    value: Value,
    schema: &'static Value,
    /// The schema of the object that has the field.
    block: &'static Value,
}

impl Field {
    fn is_block(&self) -> bool {
        let item = self.schema.get("items").unwrap_or(self.schema);
        item["properties"].is_object() && !WHOLE.iter().any(|it| self.pointer.ends_with(it))
    }

    fn is_default(&self) -> bool {
        self.value == *self.schema.get("default").unwrap_or(&json!(false))
    }

    /// Returns what the field was before it was set: nothing, or another value if it is required.
    fn earlier_value(&self) -> Value {
        let name = self.pointer.rsplit('/').next().unwrap();
        if required(self.block).any(|it| it == name) {
            another(&self.value, self.schema)
        } else {
            Value::Null
        }
    }
}

fn required(schema: &Value) -> impl Iterator<Item = &str> {
    schema["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

fn another(value: &Value, schema: &Value) -> Value {
    if let Some(choices) = schema["enum"].as_array() {
        return choices.iter().find(|it| *it != value).unwrap().clone();
    }
    match value {
        Value::String(text) if text.starts_with(char::is_numeric) => json!(format!("1{text}")),
        Value::String(text) => json!(format!("{text}2")),
        Value::Number(number) => json!(number.as_i64().unwrap() + 1),
        Value::Array(items) => json!([another(&items[0], &schema["items"])]),
        _ => Value::Null,
    }
}

/// Returns the fields of `value` at every depth, without those that have their default.
fn fields(pointer: &str, schema: &'static Value, value: &Value) -> Vec<Field> {
    let mut all = Vec::new();
    for (nth, item) in value.as_array().into_iter().flatten().enumerate() {
        all.extend(fields(&format!("{pointer}/{nth}"), &schema["items"], item));
    }
    let rules = schema["x-kubernetes-validations"].to_string();
    for (name, value) in value.as_object().into_iter().flatten() {
        let field = Field {
            pointer: format!("{pointer}/{name}"),
            value: value.clone(),
            schema: &schema["properties"][name],
            block: schema,
        };
        let is_immutable = rules.contains(&format!("self.{name} == oldSelf.{name}"));
        if is_immutable || field.is_default() {
            continue;
        }
        if field.is_block() {
            all.extend(fields(&field.pointer, field.schema, value));
        }
        all.push(field);
    }
    all
}

/// Returns the specs with a field set, or without it if `value` is null.
fn with(specs: &Value, pointer: &str, value: &Value) -> Value {
    let mut specs = specs.clone();
    let (path, name) = pointer.rsplit_once('/').unwrap();
    let block = path
        .split('/')
        .skip(1)
        .fold(&mut specs, |at, key| match key.parse::<usize>() {
            Ok(index) => &mut at[index],
            Err(_) => &mut at[key],
        });
    block[name] = value.clone();
    block.as_object_mut().unwrap().retain(|_, it| !it.is_null());
    specs
}

fn without_indices(pointer: &str) -> String {
    let names = pointer.split('/').filter(|it| it.parse::<usize>().is_err());
    names.collect::<Vec<_>>().join("/")
}

/// Returns the cluster of an example, and its object of this kind.
fn example(name: &str, key: &str) -> Option<Value> {
    let specs = &CATALOG.examples[name];
    let spec = specs
        .get(key)
        .or_else(|| ADDITIONS.examples.get(name)?.get(key))?;
    Some(json!({ "cluster": specs["cluster"], key: spec }))
}

/// Returns the smallest example of a kind. A user needs a cluster with logins.
pub fn smallest(key: &str) -> Value {
    example("least", key)
        .or_else(|| example("plain", key))
        .unwrap()
}

/// Returns each field of each example of a kind, with that example.
fn examples(key: &str) -> Vec<(Value, Field)> {
    let mut all = Vec::new();
    // This example comes last, because the fields of its disabled connectors are not in use.
    let mut names: Vec<_> = CATALOG.examples.keys().collect();
    names.sort_by_key(|it| *it == "disabled");
    for specs in names.into_iter().filter_map(|name| example(name, key)) {
        let fields = fields(&format!("/{key}"), &SCHEMAS[key], &specs[key]);
        all.extend(fields.into_iter().map(|field| (specs.clone(), field)));
    }
    all
}

fn working(specs: &Value, field: &Field) -> Option<Case> {
    if field.is_block() {
        return None;
    }
    let before = with(specs, &field.pointer, &field.earlier_value());
    let mut case = Case::setting("working", before, &field.pointer, &field.value);
    // An installation that has had these keeps their effect when they are removed or wrong.
    let mut lasting = ONLY_GROW.into_iter().chain([
        "/className",
        "/clusterRef/name",
        "/logSegmentBytes",
        "/passwordSecretRef/name",
    ]);
    if lasting.all(|it| !field.pointer.ends_with(it)) {
        case.installed = specs.clone();
    }
    Some(case)
}

/// Sets the field beside each switch of its block, with nothing else in that block.
fn switched_off(key: &str, specs: &Value, field: &Field) -> Vec<Case> {
    let (block, name) = field.pointer.rsplit_once('/').unwrap();
    // The status lists a connector that is not enabled as `Stopped`, with all its fields.
    if block != without_indices(block) {
        return Vec::new();
    }
    let switches = ADDITIONS.switches.iter();
    let switches =
        switches.filter(|(it, _)| *it != name && field.block["properties"][it].is_object());
    let case = |(switch, off): (&String, &Value)| {
        let mut before = smallest(key);
        let outermost = block.split('/').nth(2).unwrap();
        before[key][outermost] = specs[key][outermost].clone();
        let before = with(&before, block, &json!({ switch: off }));
        Case::setting(
            &format!("{switch}={off}"),
            before,
            &field.pointer,
            &field.value,
        )
    };
    switches.map(case).collect()
}

fn storage_while_stopped(specs: &Value, field: &Field) -> Option<Case> {
    let name = field.pointer.strip_prefix("/cluster/storage/")?;
    let outermost = name.split('/').next().unwrap();
    let mut before = smallest("cluster");
    before["cluster"]["storage"][outermost] = specs["cluster"]["storage"][outermost].clone();
    let before = with(&before, &field.pointer, &field.earlier_value());
    let is_complete = !field.is_block() || name == outermost;
    is_complete.then(|| Case::setting("stopped", before, &field.pointer, &field.value).stopped())
}

fn listed_edits(key: &str) -> Vec<Case> {
    let is_of_kind = |pointer: &str| pointer.starts_with(&format!("/{key}/"));
    let mut all = Vec::new();
    for (name, prepared, pointer, value) in ADDITIONS.edits.iter().filter(|it| is_of_kind(&it.2)) {
        let prepare = |specs, (pointer, value): (&String, &Value)| with(&specs, pointer, value);
        let before = prepared.iter().fold(example(name, key).unwrap(), prepare);
        all.push(Case::setting("listed", before, pointer, value));
    }
    for (pointer, value) in CATALOG.wrong.iter().filter(|it| is_of_kind(&it.0)) {
        all.push(Case::setting("wrong", smallest(key), pointer, value));
        if pointer.starts_with("/cluster/storage/") {
            all.push(Case::setting("wrong while stopped", smallest(key), pointer, value).stopped());
        }
    }
    all
}

/// Returns the annotations of a kind whose column "Written by" matches a pattern, each with the values to try.
pub fn annotations_of(key: &str, written_by: &str) -> Vec<(String, &'static str)> {
    let mut all = Vec::new();
    for row in annotations::reference().lines() {
        let cells: Vec<_> = row
            .split('|')
            .map(|it| it.trim().trim_matches('`'))
            .collect();
        let (holder, name, encoding, writer) = (cells[1], cells[2], cells[3], cells[4]);
        if holder.contains(subject(key).0) && matches(written_by, writer) {
            let value = ADDITIONS.annotations.get(name).map_or("1", String::as_str);
            all.push((name.to_owned(), value));
            all.extend((encoding == "true").then(|| (name.to_owned(), "true")));
        }
    }
    all
}

/// Tries each annotation where all features are on, where they are off, and on a stopped cluster.
fn annotated(key: &str) -> Vec<Case> {
    let mut all = Vec::new();
    let mut working = example("most", key).unwrap();
    if key == "cluster" {
        working[key]["storage"]["rebuild"] = json!({ "backupRef": { "name": "b" } });
    }
    let situations = [
        ("working", &working),
        ("off", &smallest(key)),
        ("stopped", &working),
    ];
    for (situation, specs) in situations {
        for (name, value) in annotations_of(key, "a person*") {
            let case = Case {
                title: format!("{situation}: /{key} {name}={value}"),
                installed: specs.clone(),
                before: specs.clone(),
                after: with(specs, "/annotations", &json!({ &name: value })),
                name,
            };
            all.push(if situation == "stopped" {
                case.stopped()
            } else {
                case
            });
        }
    }
    all
}

/// Returns the cases of a kind. A field that several examples set is tried in the first.
pub fn of(key: &str) -> Vec<Case> {
    let fields = examples(key);
    let mut all: Vec<_> = fields
        .iter()
        .filter_map(|(specs, field)| working(specs, field))
        .collect();
    for (specs, field) in &fields {
        all.extend(switched_off(key, specs, field));
        all.extend(storage_while_stopped(specs, field));
    }
    all.extend(listed_edits(key));
    all.extend(annotated(key));
    let mut titles = BTreeSet::new();
    all.retain(|it| titles.insert(it.title.clone()));
    all
}

#[test]
fn every_field_of_every_kind_is_set() {
    assert_eq!(KINDS.len(), crds().len());
    for (key, _) in KINDS {
        let cases = of(key);
        let specs: Vec<_> = cases.iter().map(|it| &it.after[key]).collect();
        let mut fields = unset(&format!("/{key}"), &SCHEMAS[key], &specs);
        fields.retain(|field| !IMMUTABLE.iter().any(|it| field.starts_with(it)));
        assert!(fields.is_empty(), "add to catalog.yaml: {fields:?}");
    }
}
