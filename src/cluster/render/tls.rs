//! The objects that hold or request the brokers' certificate, and what clients are told about it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use rivven_broker_client::tls::Presented;
use serde_json::{Value, json};

use super::input::{Input, Material};
use crate::k8s::metadata::{self, Owner};
use crate::k8s::secret;
use crate::names;

/// Returns the names of a certificate that the operator creates or requests. Their order must stay, or an
/// upgrade would have every Certificate issued again.
pub(crate) fn dns_names(input: &Input<'_>) -> Vec<String> {
    let mut all = Vec::new();
    // The operator's CA issues before a spec is accepted, so it must ignore this field, which only an issuer may have.
    if input.spec.tls.uses_own_ca() || !input.spec.tls.only_dns_names {
        let client = names::client_service(input.name);
        let pods = format!("*.{}", names::headless_service(input.name));
        for service in [&pods, &client] {
            let short = format!("{service}.{}.svc", input.namespace);
            all.extend([format!("{short}.{}", input.domain), short]);
        }
        all.push(client);
    }
    for name in &input.spec.tls.dns_names {
        if !all.contains(name) {
            all.push(name.clone());
        }
    }
    all
}

/// Renders the cert-manager Certificate for client and inter-broker TLS, if the spec has an issuer.
pub(crate) fn certificate(input: &Input<'_>) -> Option<Value> {
    let tls = &input.spec.tls;
    let issuer = tls.issuer_ref.as_ref().filter(|_| tls.enabled)?;
    let mut usages = vec!["digital signature", "key encipherment", "server auth"];
    // Public CAs issue no certificates for clients.
    if !tls.only_dns_names {
        usages.push("client auth");
    }
    let name = names::certificate(input.name);
    let certificate = json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": metadata::of(&input.owner(), &name, &names::labels(input.name)),
        "spec": {
            "secretName": names::certificate_secret(input.name),
            "issuerRef": { "name": issuer.name, "kind": issuer.kind, "group": issuer.group },
            "dnsNames": dns_names(input),
            "usages": usages,
            "privateKey": { "rotationPolicy": "Always" },
        },
    });
    Some(metadata::with_secret_template(
        certificate,
        &input.spec.inherited_metadata,
    ))
}

/// Renders the Secret of the operator's CA. It inherits no annotation, because one can have it copied.
pub(crate) fn ca_secret(input: &Input<'_>) -> Value {
    let mut inherited = input.spec.inherited_metadata.clone();
    inherited.annotations.clear();
    let owner = Owner {
        inherited: &inherited,
        ..input.owner()
    };
    let name = names::generated_ca(input.name);
    secret::opaque(metadata::of(
        &owner,
        &name,
        &names::generated_labels(input.name),
    ))
}

/// Renders the Secret with the certificate of that CA.
pub(crate) fn certificate_secret(input: &Input<'_>) -> Value {
    let name = names::generated_certificate(input.name);
    secret::opaque(metadata::of(
        &input.owner(),
        &name,
        &names::generated_labels(input.name),
    ))
}

/// Returns the name that clients verify. All brokers have one certificate, so that of the first will do.
pub(super) fn server_name(input: &Input<'_>, certificate: Option<&Material>) -> String {
    let internal = names::host(input.name, input.namespace, 0, input.domain);
    if let Some(kept) = certificate.and_then(|it| it.server_name.clone()) {
        return kept;
    }
    match certificate.and_then(|it| it.presented(false)) {
        Some(certificate) => certificate.server_name(&internal),
        None => internal,
    }
}

/// Returns the entries of the ConfigMap that describe a certificate.
pub(super) fn files(input: &Input<'_>, certificate: &Material) -> BTreeMap<String, String> {
    let mut files = BTreeMap::from([
        (
            names::AUTHORITIES_KEY.into(),
            certificate.authorities.clone(),
        ),
        (names::CERTIFICATE_KEY.into(), certificate.shown.clone()),
    ]);
    let name = server_name(input, Some(certificate));
    if name != server_name(input, None) {
        files.insert(names::SERVER_NAME_KEY.into(), name);
    }
    files
}

/// Reads back these entries, which have no hash.
pub(crate) fn published(map: &ConfigMap) -> Option<Material> {
    let text = |key: &str| map.data.as_ref()?.get(key).cloned();
    Some(Material {
        server_name: text(names::SERVER_NAME_KEY),
        hash: String::new(),
        authorities: text(names::AUTHORITIES_KEY)?,
        shown: text(names::CERTIFICATE_KEY)?,
    })
}

impl Material {
    pub(crate) fn presented(&self, is_mutual: bool) -> Option<Presented> {
        Presented::published(&self.shown, &self.authorities, is_mutual).ok()
    }
}
