//! Checks of the charts that need no Helm: RBAC permissions are minimal, and every value is documented
//! and in the schema.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::Value;

fn read(path: &str) -> String {
    std::fs::read_to_string(
        PathBuf::from(env!("CARGO_MANIFEST_DIR"))
            .join("charts")
            .join(path),
    )
    .unwrap()
}

/// Returns the granted verbs of each resource.
fn rules() -> BTreeMap<String, Vec<String>> {
    let template = read("rivven-operator/templates/_rules.tpl");
    let yaml: String = template
        .lines()
        .skip_while(|line| !line.contains("define"))
        // Drops the template conditions, so that optional rules are included.
        .filter(|line| !line.starts_with("{{"))
        .fold(String::new(), |yaml, line| yaml + line + "\n");
    let rules: Vec<BTreeMap<String, Vec<String>>> = serde_saphyr::from_str(&yaml).unwrap();
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for rule in rules {
        assert_eq!(
            rule["apiGroups"].len(),
            1,
            "one group a rule, so that it can be read at a glance"
        );
        for resource in &rule["resources"] {
            all.entry(resource.clone())
                .or_default()
                .extend(rule["verbs"].clone());
        }
    }
    all
}

#[test]
fn secrets_are_neither_listed_nor_watched_and_no_rule_has_a_wildcard() {
    let rules = rules();
    // `update` refreshes a worker's variables when the Secret that they are copied from changes.
    assert_eq!(rules["secrets"], ["get", "create", "update"]);
    for (resource, verbs) in &rules {
        assert!(
            !resource.contains('*') && !verbs.iter().any(|verb| verb == "*"),
            "{resource}"
        );
        for verb in ["deletecollection", "escalate", "bind", "impersonate"] {
            assert!(
                !verbs.iter().any(|granted| granted == verb),
                "{verb} {resource}"
            );
        }
    }
}

#[test]
fn delete_is_granted_only_where_garbage_collection_is_not_enough() {
    let deleted: Vec<_> = rules()
        .into_iter()
        .filter(|(_, verbs)| verbs.iter().any(|verb| verb == "delete"))
        .map(|(name, _)| name)
        .collect();
    // Garbage collection does not help while the owner still exists. So the operator itself deletes
    // disabled external access, a disabled ServiceMonitor, and a worker without connectors.
    let others = [
        "persistentvolumeclaims",
        "poddisruptionbudgets",
        "pods",
        "servicemonitors",
        "services",
        "statefulsets",
    ];
    assert_eq!(
        deleted,
        [
            &["cronjobs", "deployments", "ingresses", "jobs"][..],
            &others
        ]
        .concat()
    );
}

#[test]
fn disabled_features_drop_their_rbac_permissions() {
    let template = read("rivven-operator/templates/_rules.tpl");
    for (value, resource) in [
        ("ingress", "ingresses"),
        ("issuers", "certificates"),
        ("serviceMonitors", "servicemonitors"),
    ] {
        let condition =
            format!("{{{{- if dig \"{value}\" true (.Values.allowed | default dict) }}}}\n");
        let (before, rest) = template.split_once(&condition).unwrap();
        let (inside, after) = rest.split_once("{{- end }}").unwrap();
        let writes = |text: &str| {
            let mut lines = text.lines().skip_while(|line| !line.contains(resource));
            let verbs = lines.nth(1).unwrap_or_default();
            verbs.contains("create") || verbs.contains("update")
        };
        assert!(writes(inside), "{resource}");
        assert!(!writes(before) && !writes(after), "{resource}");
    }
}

/// A write permission that the policy does not cover would let the operator change others' objects.
#[test]
fn the_admission_policy_covers_every_resource_that_the_operator_may_write() {
    let template = read("rivven-operator/templates/admission-policy.yaml");
    let (_, constraints) = template.split_once("resourceRules:").unwrap();
    let (constraints, _) = constraints.split_once("matchConditions:").unwrap();
    let words = constraints.split(|c: char| !(c.is_alphanumeric() || c == '/'));
    let known: BTreeSet<&str> = words.collect();
    for (resource, verbs) in rules() {
        let writes = verbs
            .iter()
            .any(|verb| !["get", "list", "watch"].contains(&verb.as_str()));
        let is_known = known.contains(resource.as_str()) || resource.ends_with("/status");
        assert!(!writes || is_known, "{resource}");
    }
}

/// Pods are deleted only when a cluster is deleted after its StatefulSet, because nothing else would stop
/// them. They are created only as a dry run and patched only in one annotation, which the admission
/// policy enforces.
#[test]
fn pods_are_evicted_and_never_replaced() {
    let rules = rules();
    assert_eq!(
        rules["pods"],
        ["get", "list", "watch", "create", "patch", "delete"]
    );
    assert_eq!(rules["pods/eviction"], ["create"]);
}

/// Events reveal much about a namespace's workloads, so the operator only lists those of one object.
#[test]
fn events_are_listed_and_never_watched() {
    assert_eq!(rules()["events"], ["create", "patch", "list"]);
}

#[test]
fn every_chart_value_is_documented_and_in_the_schema() {
    for chart in ["rivven-operator", "rivven"] {
        let values: Value = serde_saphyr::from_str(&read(&format!("{chart}/values.yaml"))).unwrap();
        let schema: Value =
            serde_json::from_str(&read(&format!("{chart}/values.schema.json"))).unwrap();
        walk(&values, &schema, "", &read(&format!("{chart}/README.md")));
    }
}

/// Checks each leaf value. `resources` and maps that are empty by default count as leaves.
fn walk(values: &Value, schema: &Value, path: &str, readme: &str) {
    let leaf = path == "resources" || values.as_object().is_none_or(serde_json::Map::is_empty);
    if leaf {
        assert!(
            readme.contains(&format!("| `{path}` |")),
            "{path} is not in the README"
        );
        return;
    }
    assert_eq!(
        schema["additionalProperties"], false,
        "{path} takes what it does not know"
    );
    for (name, value) in values.as_object().unwrap() {
        let path = if path.is_empty() {
            name.clone()
        } else {
            format!("{path}.{name}")
        };
        let known = &schema["properties"][name];
        assert!(known.is_object(), "{path} is not in the schema");
        walk(value, known, &path, readme);
    }
}

/// A query through the API server would need `nodes/proxy`, which allows running commands in any pod.
#[test]
fn kubelet_access_is_opt_in_and_uses_an_account_without_other_permissions() {
    let figures = read("rivven-operator/templates/volume-figures.yaml");
    assert!(
        figures.starts_with("{{- if .Values.volumeFigures.enabled }}")
            && figures.trim_end().ends_with("{{- end }}")
    );
    let resources: Vec<&str> = figures
        .lines()
        .filter_map(|line| line.trim().strip_prefix("resources: "))
        .collect();
    assert_eq!(resources, ["[nodes/stats]", "[serviceaccounts/token]"]);
    assert_eq!(
        figures.matches("verbs: [get]").count() + figures.matches("verbs: [create]").count(),
        2
    );
    assert!(
        figures.contains("resourceNames: [{{ $name }}]"),
        "no token of another account"
    );
    let values: Value = serde_saphyr::from_str(&read("rivven-operator/values.yaml")).unwrap();
    assert_eq!(values["volumeFigures"]["enabled"], false);
    assert!(
        !rules().keys().any(
            |resource| resource.starts_with("nodes") || resource.starts_with("serviceaccounts")
        )
    );
}
