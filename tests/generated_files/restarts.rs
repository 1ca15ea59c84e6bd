//! Which changes of a `RivvenCluster` restart its brokers. The field reference shows this, and
//! `tests/unit/revision.rs` verifies it against the rendered pod template.

const POD_TEMPLATE_FIELDS: &[&str] = &[
    "affinity",
    "auth",
    "config",
    "env",
    "image",
    "imagePullPolicy",
    "imagePullSecrets",
    "inheritedMetadata",
    "ipFamilyPolicy",
    "nodeSelector",
    "podAnnotations",
    "podLabels",
    "podTemplate",
    "priorityClassName",
    "resources",
    "securityContext",
    "serviceAccountName",
    "sidecars",
    "terminationGracePeriodSeconds",
    "tls",
    "tolerations",
    "topologySpreadConstraints",
    "version",
];

/// Whether a change of the field at `path`, such as `config.logLevel`, changes the pod template.
pub fn changes_pod_template(path: &str) -> bool {
    // The retention settings are only in the ConfigMap.
    !path.starts_with("config.logRetention")
        && path
            .split(['.', '['])
            .next()
            .is_some_and(|field| POD_TEMPLATE_FIELDS.contains(&field))
}
