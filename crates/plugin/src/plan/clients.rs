//! Lists the clients that must be reconfigured when TLS, mutual TLS or logins are turned on or off, or
//! when the certificate gets another source.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use kube::api::ListParams;
use rivven_contract::versions::NEWEST;
use rivven_operator::annotations::{self, Annotations};
use rivven_operator::api::security::{AuthMechanism, AuthMode, AuthSpec};
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec, RivvenConnect};
use rivven_operator::connect::render::is_shipped;
use rivven_operator::names;
use serde_json::Value;

use crate::guest::cluster_of;
use crate::server::{Error, Server, name_of, namespace_of};
use crate::text::{plain, width, wrapped};

/// The annotation on the ConfigMap of a connect that runs the bundled worker.

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plaintext,
    Tls,
    Mutual,
}

impl Mode {
    fn of(spec: &RivvenClusterSpec) -> Self {
        match (spec.tls.enabled, &spec.tls.client_ca_secret_name) {
            (false, _) => Self::Plaintext,
            (true, None) => Self::Tls,
            (true, Some(_)) => Self::Mutual,
        }
    }
}

/// The section of a plan about clients, if the change concerns them.
pub async fn section(
    server: &Server,
    running: Option<&RivvenCluster>,
    after: &RivvenCluster,
) -> String {
    let Some(running) = running else {
        return String::new();
    };
    let mut lines = Vec::from_iter(logins(
        &running.auth(),
        &after.spec.auth.with_defaults(running.has_new_defaults()),
        &after.name_any(),
    ));
    let before = Mode::of(&running.spec);
    let source = |it: &RivvenCluster| {
        (
            it.spec.tls.secret(&it.name_any()),
            it.spec.tls.issuer_ref.clone(),
        )
    };
    let has_other_ca =
        running.spec.tls.enabled && after.spec.tls.enabled && source(running) != source(after);
    if has_other_ca {
        lines.push(format!(
            "If the new certificate has another CA, clients with their own copy of it need the new ca.crt of ConfigMap {}. So does a RivvenConnect with ca.crt in its tls.certSecretName. All others follow by themselves.",
            names::config_map(&after.name_any())
        ));
    }
    if before != Mode::of(&after.spec) {
        let (mut connects, unread) = connects(server, after).await;
        for connect in connects.iter_mut().filter(|it| refers_to(it, after)) {
            resolve_image(server, connect).await;
        }
        lines.extend(changes(before, after, &connects).into_iter().chain(unread));
    }
    let mut label = "  Clients   - ";
    lines
        .into_iter()
        .map(|line| {
            wrapped(
                std::mem::replace(&mut label, "            - "),
                &plain(&line),
                width(),
            )
        })
        .collect()
}

fn logins(before: &AuthSpec, after: &AuthSpec, cluster: &str) -> Option<String> {
    let by_password =
        |auth: &AuthSpec| auth.enabled && auth.mechanism == Some(AuthMechanism::Scram);
    let is_audited = |auth: &AuthSpec| auth.enabled && auth.mode == Some(AuthMode::Audit);
    let audits_rules = |auth: &AuthSpec| auth.enabled && auth.mode == Some(AuthMode::AuditRules);
    let is_stricter =
        by_password(after) && !by_password(before) || after.has_rules() && !before.has_rules();
    let (refused, list) = (
        "Requests without a login or a right will be refused",
        format!("`kubectl rivven refusals {cluster}`"),
    );
    if by_password(before) && !by_password(after) && !after.has_rules() {
        Some(
            "Applications must stop logging in: a broker without logins refuses a password. Those behind a forwarder with --user-dir need no change, if its image is as new as this plugin."
                .to_owned(),
        )
    } else if is_audited(after) || audits_rules(after) && before.enabled && !is_audited(before) {
        is_stricter.then(|| {
            format!(
                "None must change yet. Afterwards, {list} lists those that lack a login or a right."
            )
        })
    } else if (is_audited(before) || audits_rules(before)) && after.enabled {
        Some(format!(
            "{refused}. Check first that {list} lists no recent ones."
        ))
    } else {
        is_stricter.then(|| {
            // `Audit` would admit the clients without a login that are refused today.
            let mode = if by_password(before) {
                "AuditRules"
            } else {
                "Audit"
            };
            format!("{refused} at once. With Rivven {NEWEST}, set auth.mode to {mode} first.")
        })
    }
}

/// Lists the `RivvenConnect`s that may use the cluster, with a message for each list that failed.
async fn connects(server: &Server, cluster: &RivvenCluster) -> (Vec<Value>, Vec<String>) {
    let all = ListParams::default();
    let mut unread = Vec::new();
    if !cluster.spec.allowed_namespaces.is_empty() {
        match server.list::<RivvenConnect>(None, &all).await {
            Ok(connects) => return (connects, unread),
            Err(error) => unread.push(format!(
                "RivvenConnects of other namespaces were not checked: {}",
                Error::from(error)
            )),
        }
    }
    let own = server
        .list::<RivvenConnect>(cluster.namespace().as_deref(), &all)
        .await;
    match own {
        Ok(connects) => (connects, unread),
        Err(error) => (
            Vec::new(),
            vec![format!(
                "RivvenConnects were not checked: {}",
                Error::from(error)
            )],
        ),
    }
}

fn refers_to(connect: &Value, cluster: &RivvenCluster) -> bool {
    let (home, name) = cluster_of(connect);
    name == cluster.name_any() && cluster.namespace().as_deref() == Some(home)
}

/// Writes `bundled` into the spec of a connect for which the operator has chosen that worker.
async fn resolve_image(server: &Server, connect: &mut Value) {
    let maps = kube::Api::<ConfigMap>::namespaced(server.client.clone(), namespace_of(connect));
    let map = maps.get(&names::connect_config(name_of(connect))).await;
    if map.is_ok_and(|map| map.annotations().has(annotations::BUNDLED_WORKER)) {
        connect["spec"]["image"] = "bundled".into();
    }
}

fn changes(before: Mode, cluster: &RivvenCluster, connects: &[Value]) -> Vec<String> {
    let (spec, name) = (&cluster.spec, cluster.name_any());
    let after = Mode::of(spec);
    let trust = format!(
        "connect with TLS and trust ca.crt of ConfigMap {}",
        names::config_map(&name)
    );
    let authority = spec
        .tls
        .client_ca_secret_name
        .as_deref()
        .unwrap_or_default();
    let present = format!("present a certificate from the CA in Secret {authority}");
    let duty = match (before, after) {
        (_, Mode::Plaintext) => "connect without TLS".to_owned(),
        (Mode::Plaintext, Mode::Tls) => trust,
        (Mode::Plaintext, Mode::Mutual) => format!("{trust}, and {present}"),
        (_, Mode::Mutual) => present,
        (_, Mode::Tls) => {
            return vec![
                "None must change for the end of mutual TLS. Clients without a certificate can connect too.".to_owned(),
            ];
        }
    };
    let mut lines = vec![format!("Applications must {duty}.")];
    if after != Mode::Mutual {
        lines.push(if before == Mode::Mutual {
            "A forwarder must drop --cert and --key.".to_owned()
        } else {
            "Those behind a forwarder with --user-dir need no change, because their user's Secret follows the broker.".to_owned()
        });
    }
    for connect in connects.iter().filter(|it| refers_to(it, cluster)) {
        let change = of_connect(&connect["spec"], after, spec.auth.enabled);
        let (namespace, name) = (namespace_of(connect), name_of(connect));
        lines.extend(change.map(|change| format!("RivvenConnect {namespace}/{name}: {change}.")));
    }
    if spec.external_access.is_some() {
        lines.push(
            "Clients outside Kubernetes (externalAccess) must change like applications.".to_owned(),
        );
    }
    if spec.ingress.is_some() && [before, after].contains(&Mode::Plaintext) {
        let protocol = if spec.tls.enabled { "HTTPS" } else { "HTTP" };
        lines.push(format!(
            "Ingress {} must reach its backend by {protocol}: set that in ingress.annotations.",
            names::ingress(&name)
        ));
    }
    lines.push("Backups, restores and all other RivvenConnects adapt by themselves.".to_owned());
    lines
}

/// With logins, every worker connects through our own client, which follows the broker.
fn of_connect(spec: &Value, mode: Mode, has_logins: bool) -> Option<&'static str> {
    let (tls, image) = (&spec["tls"], spec["image"].as_str().unwrap_or_default());
    let is_ours = image == "bundled" || is_shipped(image);
    match (mode, tls["enabled"] == true) {
        (Mode::Plaintext, false) | (Mode::Tls, true) => None,
        (Mode::Plaintext, true) => Some("set tls.enabled to false"),
        (Mode::Tls, false) if is_ours || has_logins => None,
        (Mode::Tls, false) => {
            Some("set image to bundled, or set tls.enabled if its worker can use TLS")
        }
        (Mode::Mutual, false) if is_ours => {
            Some("set tls.enabled, and tls.certSecretName to a Secret with tls.crt and tls.key")
        }
        (Mode::Mutual, false) => Some(
            "set tls.enabled, tls.certSecretName to a Secret with tls.crt and tls.key, and image to bundled unless its worker can use TLS",
        ),
        (Mode::Mutual, true) if tls["issuerRef"].is_object() => {
            Some("check that the brokers trust the CA of its tls.issuerRef")
        }
        // Client certificates cannot be checked, because `plan` reads no Secret.
        (Mode::Mutual, true) => {
            Some("check that tls.certSecretName names a Secret with tls.crt and tls.key")
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(before: Mode, tls: &Value) -> String {
        let spec = json!({ "tls": tls, "ingress": { "host": "a.test" }, "externalAccess": { "type": "NodePort" } });
        let cluster = json!({ "metadata": { "name": "x", "namespace": "a" }, "spec": spec });
        let connects = [
            ("a", "plain", json!({ "name": "x" }), false),
            (
                "b",
                "secure",
                json!({ "name": "x", "namespace": "a" }),
                true,
            ),
            ("a", "unrelated", json!({ "name": "y" }), false),
            ("b", "unrelated", json!({ "name": "x" }), false),
        ]
        .map(|(namespace, name, target, tls)| {
            json!({
                "metadata": { "name": name, "namespace": namespace },
                "spec": { "clusterRef": target, "tls": { "enabled": tls } },
            })
        });
        changes(before, &serde_json::from_value(cluster).unwrap(), &connects).join("\n")
    }

    #[test]
    fn plan_warns_before_clients_are_locked_out() {
        let auth = |mode| {
            let auth = json!({ "enabled": true, "mechanism": "scram", "mode": mode });
            serde_json::from_value(auth).unwrap()
        };
        let (off, audit, enforce) = (AuthSpec::default(), auth("Audit"), auth("Enforce"));
        for (before, after, advice) in [
            (&off, &enforce, "Audit first"),
            (&off, &audit, "None must change"),
            (&audit, &enforce, "Check first"),
            (&enforce, &off, "stop logging in"),
        ] {
            assert!(
                logins(before, after, "x").unwrap().contains(advice),
                "{advice}"
            );
            assert_eq!(logins(after, after, "x"), None);
        }
    }

    #[test]
    fn plan_lists_exactly_the_clients_that_must_be_reconfigured() {
        let (off, on) = (json!({}), json!({ "enabled": true }));
        let mutual = json!({ "enabled": true, "clientCaSecretName": "clients" });
        let all = [
            "a/plain",
            "b/secure",
            "unrelated",
            "externalAccess",
            "HTTPS:",
            "HTTP:",
            "Secret clients",
        ];
        for (before, after, named) in [
            (Mode::Plaintext, &on, "a/plain externalAccess HTTPS:"),
            (
                Mode::Plaintext,
                &mutual,
                "a/plain b/secure externalAccess HTTPS: Secret clients",
            ),
            (
                Mode::Tls,
                &mutual,
                "a/plain b/secure externalAccess Secret clients",
            ),
            (Mode::Mutual, &off, "b/secure externalAccess HTTP:"),
            (Mode::Mutual, &on, ""),
        ] {
            let text = lines(before, after);
            let found: Vec<&str> = all
                .into_iter()
                .filter(|words| text.contains(words))
                .collect();
            assert_eq!(found.join(" "), named, "{text}");
        }
    }
}
