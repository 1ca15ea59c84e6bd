//! The paths at which a `podTemplate` may add something.

use serde_json::Value;

use crate::names;

/// The only fields that these objects may have. Everything below another listed field is allowed, unless
/// [`refusal`] names it. Init containers count as containers.
const FIELDS: [(&str, &str); 8] = [
    ("", "spec"),
    (
        ".spec",
        "containers initContainers volumes imagePullSecrets runtimeClassName hostUsers dnsConfig hostAliases",
    ),
    (
        ".spec.volumes",
        "name configMap csi downwardAPI emptyDir projected secret",
    ),
    (
        ".spec.containers",
        "name image imagePullPolicy command args workingDir env envFrom ports resources volumeMounts restartPolicy startupProbe livenessProbe readinessProbe lifecycle securityContext terminationMessagePath terminationMessagePolicy",
    ),
    (".spec.containers.ports", "name containerPort protocol"),
    (
        ".spec.containers.volumeMounts",
        "name mountPath subPath readOnly",
    ),
    (
        ".spec.containers.securityContext",
        "runAsUser runAsGroup runAsNonRoot readOnlyRootFilesystem allowPrivilegeEscalation privileged capabilities seccompProfile",
    ),
    (".spec.containers.securityContext.capabilities", "drop"),
];
const OF_OWN_CONTAINER: &str = "name volumeMounts";

/// Returns the refused paths of a template. `parsed` has those of its fields that a pod has.
pub(super) fn problems(given: &Value, parsed: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    visit(given, parsed, "", "", &mut problems);
    problems
}

/// `kind` is the `path` without the entries of lists.
fn visit(given: &Value, parsed: &Value, kind: &str, path: &str, problems: &mut Vec<String>) {
    for (index, entry) in given.as_array().into_iter().flatten().enumerate() {
        let name = entry["name"]
            .as_str()
            .map_or_else(|| index.to_string(), str::to_owned);
        visit(
            entry,
            &parsed[index],
            kind,
            &format!("{path}[{name}]"),
            problems,
        );
    }
    let allowed = if path == format!(".spec.containers[{}]", names::CONTAINER) {
        Some(OF_OWN_CONTAINER)
    } else {
        FIELDS.iter().find(|it| it.0 == kind).map(|it| it.1)
    };
    for (field, value) in given.as_object().into_iter().flatten() {
        let path = format!("{path}.{field}");
        let kind = format!("{kind}.{field}").replace(".initContainers", ".containers");
        let problem = match allowed {
            _ if kind == ".metadata" => Some(
                "cannot be set; use inheritedMetadata, or podLabels and podAnnotations".to_owned(),
            ),
            Some(all) if !all.split(' ').any(|it| it == field) => Some(format!(
                "cannot be set; allowed here: {}",
                all.replace(' ', ", ")
            )),
            _ if parsed[field].is_null() && !value.is_null() => {
                Some("is not a known field".to_owned())
            }
            _ => refusal(&kind, value).map(str::to_owned),
        };
        match problem {
            Some(problem) => problems.push(format!("{}: {problem}", &path[1..])),
            None => visit(value, &parsed[field], &kind, &path, problems),
        }
    }
}

fn refusal(kind: &str, value: &Value) -> Option<&'static str> {
    let mut parts = kind.rsplit('.');
    let field = parts.next()?;
    match (parts.next()?, field) {
        ("securityContext", "privileged" | "allowPrivilegeEscalation") if *value == true => {
            Some("must be false")
        }
        ("securityContext", "runAsNonRoot") if *value == false => Some("must be true"),
        ("seccompProfile", "type") if value == "Unconfined" => Some("must not be Unconfined"),
        ("httpGet" | "tcpSocket", "host") => {
            Some("cannot be set, because the node would make the request")
        }
        (
            "secret" | "secretRef" | "secretKeyRef" | "nodePublishSecretRef",
            "name" | "secretName",
        ) if is_own_secret(value.as_str()?) => Some(
            "this name is reserved for the operator's Secrets; use a Secret whose name does not begin with rivven-, or that of a RivvenUser",
        ),
        _ => None,
    }
}

/// These are the contents of the operator's volumes, under another name.
fn is_own_secret(name: &str) -> bool {
    let is_of_cluster = ["-auth", "-access", "-tls"]
        .iter()
        .any(|it| name.ends_with(it));
    name.starts_with("rivven-connect-") || name.starts_with("rivven-") && is_of_cluster
}
