//! Runs a code block of the manual as it is written, with a `kubectl` that reaches no Kubernetes.

use std::process::Command;

use rivven_test_support::manual::{blocks, section};
use serde_json::{Value, json};

/// Lists the objects of the requested kinds, and prints the namespace, the name and the body of a topic's patch.
const KUBECTL: &str = r#"
kubectl() {
  case "$*" in
    "get $2 -A -o json")
      jq --arg kinds "$2" '{items: map(select((.kind | ascii_downcase) + "s" | IN($kinds | split(",")[])))}' "$OBJECTS" ;;
    "patch rivventopic $3 -n $5 --type merge -p $9") echo "$5/$3 $9" ;;
    *) echo "unexpected: kubectl $*" >&2; return 1 ;;
  esac
}
"#;

/// Returns the sorted lines that the only code block under a heading prints.
pub fn run(page: &str, heading: &str, objects: &[Value]) -> Vec<String> {
    let code = blocks(section(page, heading).expect(heading), "bash");
    assert_eq!(code.len(), 1, "{heading}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json!(objects).to_string()).unwrap();
    let output = Command::new("bash")
        .args(["-e", "-o", "pipefail", "-c"])
        .arg([KUBECTL, &code[0]].concat())
        .env("OBJECTS", file.path())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.is_empty(), "{errors}");
    let printed = String::from_utf8(output.stdout).unwrap();
    let mut lines: Vec<_> = printed.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Returns the objects that the operator 0.1.6 has stored in a file of `tests/data/objects`.
pub fn stored(name: &str) -> Vec<Value> {
    let folder = env!("CARGO_MANIFEST_DIR");
    let file = std::fs::read(format!("{folder}/../data/objects/f5a8e16f-{name}.json")).unwrap();
    let mut fixture: Value = serde_json::from_slice(&file).unwrap();
    serde_json::from_value(fixture["objects"].take()).unwrap()
}

/// Applies a merge patch to one of the objects.
pub fn edit(objects: &mut [Value], kind: &str, name: &str, patch: &Value) {
    let is_named = |it: &&mut Value| it["kind"] == kind && it["metadata"]["name"] == name;
    merge(objects.iter_mut().find(is_named).unwrap(), patch);
}

fn merge(value: &mut Value, patch: &Value) {
    let (Some(fields), Some(patches)) = (value.as_object_mut(), patch.as_object()) else {
        value.clone_from(patch);
        return;
    };
    for (key, patch) in patches {
        if patch.is_null() {
            fields.remove(key);
        } else {
            merge(fields.entry(key).or_insert(Value::Null), patch);
        }
    }
}
