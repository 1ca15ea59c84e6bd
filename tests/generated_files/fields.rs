//! Generates the field reference from the CRDs.

use std::error::Error;
use std::fmt::Write;

use rivven_operator::api;
use serde_json::Value;

use crate::reference::{NOTE, with_links};
use crate::restarts::changes_pod_template;

const INTRODUCTION: &str = "# Fields

`kubectl explain` shows the same descriptions. A required field of an optional object is required only if that object is set.

\"Restarts\" says whether a change restarts the brokers, which means a short downtime if there is only one broker. `kubectl rivven plan -f FILE` shows whether a specific change causes a restart.
";

/// The order in which users meet the kinds.
const ORDER: [&str; 6] = [
    "RivvenCluster",
    "RivvenTopic",
    "RivvenUser",
    "RivvenConnect",
    "RivvenBackup",
    "RivvenRestore",
];

/// Fields with Kubernetes' own types, whose subfields Kubernetes documents.
const FOREIGN: [&str; 6] = [
    "affinity",
    "resources",
    "tolerations",
    "topologySpreadConstraints",
    "env",
    "conditions",
];

#[derive(Clone)]
struct Field<'a> {
    path: String,
    schema: &'a Value,
    required: bool,
}

type Column = (&'static str, fn(&Field<'_>) -> String);

/// Returns the reference page, which lists every field of every kind.
pub fn page() -> Result<String, Box<dyn Error>> {
    let mut text = format!("{NOTE}{INTRODUCTION}");
    let mut crds = api::crds();
    crds.sort_by_key(|crd| ORDER.iter().position(|it| *it == crd.spec.names.kind));
    for crd in crds {
        let value = serde_json::to_value(&crd)?;
        let schema = value
            .pointer("/spec/versions/0/schema/openAPIV3Schema/properties")
            .ok_or("a schema")?;
        let kind = &crd.spec.names.kind;
        let mut columns: Vec<Column> = vec![
            ("Required", required),
            ("Values", values),
            ("Default", default),
        ];
        if kind == "RivvenCluster" {
            columns.push(("Restarts", restarts));
        }
        let spec = sections(kind, &fields("spec", &schema["spec"]), &columns);
        let status = table(&fields("status", &schema["status"]), &[]);
        write!(text, "\n## {kind}\n\n{spec}\n### {kind} status\n\n{status}")?;
    }
    Ok(text)
}

/// Returns a table of the single fields, and then a section for each block of fields.
fn sections(kind: &str, fields: &[Field<'_>], columns: &[Column]) -> String {
    let (mut single, mut blocks) = (Vec::new(), String::new());
    for block in fields.chunk_by(|one, next| block_name(one) == block_name(next)) {
        if let [field] = block {
            single.push(field.clone());
        } else {
            let (name, table) = (block_name(&block[0]), table(block, columns));
            let _ = write!(blocks, "\n### {kind} {name}\n\n{table}");
        }
    }
    table(&single, columns) + &blocks
}

fn block_name<'a>(field: &'a Field<'_>) -> &'a str {
    field.path.split(['.', '[']).nth(1).unwrap_or_default()
}

fn fields<'a>(path: &str, parent: &'a Value) -> Vec<Field<'a>> {
    let mut all = Vec::new();
    for (name, schema) in parent["properties"].as_object().into_iter().flatten() {
        let items = schema.get("items");
        let path = format!("{path}.{name}{}", items.map_or("", |_| "[]"));
        all.push(Field {
            path: path.clone(),
            schema,
            required: parent["required"]
                .as_array()
                .is_some_and(|names| names.iter().any(|one| one == name)),
        });
        if !FOREIGN.contains(&name.as_str()) {
            all.extend(fields(&path, items.unwrap_or(schema)));
        }
    }
    all
}

fn table(fields: &[Field<'_>], extra: &[Column]) -> String {
    let mut columns: Vec<Column> = vec![
        ("Field", |field| format!("`{}`", field.path)),
        ("Type", type_name),
    ];
    columns.extend(extra);
    columns.push(("Description", description));
    let titles: Vec<_> = columns.iter().map(|(title, _)| *title).collect();
    let mut text = format!(
        "| {} |\n|{}\n",
        titles.join(" | "),
        "---|".repeat(titles.len())
    );
    for field in fields {
        let cells: Vec<_> = columns.iter().map(|(_, cell)| cell(field)).collect();
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
    text
}

fn type_name(field: &Field<'_>) -> String {
    if field.schema["x-kubernetes-int-or-string"] == true {
        return "integer or string".to_owned();
    }
    field.schema["type"]
        .as_str()
        .unwrap_or("any")
        .replace("array", "list")
}

fn required(field: &Field<'_>) -> String {
    if field.required { "yes" } else { "" }.to_owned()
}

fn values(field: &Field<'_>) -> String {
    let schema = field.schema.get("items").unwrap_or(field.schema);
    if let Some(values) = schema["enum"].as_array() {
        let names: Vec<_> = values.iter().filter_map(Value::as_str).collect();
        return format!("`{}`", names.join("`, `"));
    }
    // Leave out the bounds that only restate the integer type.
    let [minimum, maximum] = ["minimum", "maximum"].map(|key| {
        schema[key].as_f64().filter(|bound| {
            bound.abs() < 9e15
                && ![
                    f64::from(i32::MIN),
                    f64::from(i32::MAX),
                    f64::from(u32::MAX),
                ]
                .contains(bound)
        })
    });
    match (minimum, maximum) {
        (Some(minimum), Some(maximum)) => format!("{minimum} to {maximum}"),
        (Some(minimum), None) => format!("≥ {minimum}"),
        (None, Some(maximum)) => format!("≤ {maximum}"),
        (None, None) => String::new(),
    }
}

fn default(field: &Field<'_>) -> String {
    let value = field
        .schema
        .get("default")
        .filter(|value| !value.is_object());
    value.map_or_else(String::new, |value| format!("`{value}`"))
}

fn restarts(field: &Field<'_>) -> String {
    match field.path.trim_start_matches("spec.") {
        "resources" => "only if CPU and memory cannot be resized in place",
        // These fields stop brokers without changing the pod template.
        "storage.size" | "storage.autoExpand" => {
            "a 0.0.22 broker without its proxy stops while its volume grows"
        }
        "auth" | "config" => "see each field",
        "auth.mode" | "auth.rbac.names" => "",
        "auth.rbac" | "auth.rbac.enabled" => "yes, except 0.0.22 with `scram`",
        "auth.scramSecretName" | "auth.rbac.configMapName" => "yes, except 0.0.22",
        "stopped" => "stops or starts them",
        path if changes_pod_template(path) => "yes",
        _ => "",
    }
    .to_owned()
}

fn description(field: &Field<'_>) -> String {
    let text = field.schema["description"].as_str().unwrap_or_default();
    with_links(&text.replace('\n', " ").replace('|', "\\|"))
}
