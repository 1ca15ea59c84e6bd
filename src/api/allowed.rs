//! The features that this installation allows in specs. Admission policies see the operator as the
//! creator of its objects, not the author of the spec.

use std::collections::BTreeMap;
use std::str::FromStr;

use rivven_fsm::cluster::Object;
use serde::Deserialize;

use super::cluster::RivvenClusterSpec;
use super::common::reference;
use super::connect::RivvenConnectSpec;
use super::metadata::InheritedMetadata;
use super::pod_template::{PodTemplate, containers};

/// The `allowed` values of the operator's chart. Anything omitted is allowed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "each is a switch of its own")]
pub struct Allowed {
    /// An Ingress for the HTTP API.
    pub ingress: bool,
    /// Services for clients from outside.
    pub external_access: bool,
    /// Certificates of cert-manager.
    pub issuers: bool,
    /// `ServiceMonitors` of the Prometheus operator.
    pub service_monitors: bool,
    /// Images of brokers and workers. A trailing `*` matches any suffix, here and below.
    pub images: Vec<String>,
    /// Names of annotations that a spec puts on objects.
    pub annotations: Vec<String>,
    /// Priority classes of pods.
    pub priority_classes: Vec<String>,
}

impl Default for Allowed {
    fn default() -> Self {
        let any = || vec!["*".to_owned()];
        Self {
            ingress: true,
            external_access: true,
            issuers: true,
            service_monitors: true,
            images: any(),
            annotations: any(),
            priority_classes: any(),
        }
    }
}

impl FromStr for Allowed {
    type Err = String;

    fn from_str(json: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(json).map_err(|error| error.to_string())
    }
}

impl Allowed {
    /// Returns true if the object is allowed. An existing one is deleted once it is forbidden.
    pub const fn has(&self, object: Object) -> bool {
        match object {
            Object::Ingress => self.ingress,
            Object::ExternalService(_) => self.external_access,
            Object::Certificate => self.issuers,
            Object::ServiceMonitor => self.service_monitors,
            _ => true,
        }
    }

    /// Returns a message for each disallowed setting of a RivvenCluster.
    pub fn refused_of_cluster(&self, spec: &RivvenClusterSpec) -> Vec<String> {
        let (ingress, external) = (spec.ingress.as_ref(), spec.external_access.as_ref());
        let (issuer, monitor) = (spec.tls.issuer_ref.is_some(), spec.metrics.service_monitor);
        let switches = [
            (ingress.is_some(), self.ingress, "ingress", "ingress"),
            (
                external.is_some(),
                self.external_access,
                "externalAccess",
                "externalAccess",
            ),
            (issuer, self.issuers, "tls.issuerRef", "issuers"),
            (
                monitor,
                self.service_monitors,
                "metrics.serviceMonitor",
                "serviceMonitors",
            ),
        ];
        let disabled = switches
            .into_iter()
            .filter(|(used, allowed, ..)| *used && !allowed);
        let mut refused: Vec<String> = disabled
            .map(|(.., field, value)| refusal(field, value))
            .collect();
        refused.extend(self.refused_of_pods(
            &spec.image,
            &spec.version,
            spec.priority_class_name.as_deref(),
        ));
        let annotations = [
            (
                "inheritedMetadata.annotations",
                Some(&spec.inherited_metadata.annotations),
            ),
            (
                "restoreFrom.inheritedMetadata.annotations",
                spec.restore_from
                    .as_ref()
                    .map(|from| &from.inherited_metadata.annotations),
            ),
            ("podAnnotations", Some(&spec.pod_annotations)),
            (
                "ingress.annotations",
                ingress.map(|ingress| &ingress.annotations),
            ),
            (
                "externalAccess.annotations",
                external.map(|external| &external.annotations),
            ),
        ];
        refused.extend(
            annotations
                .into_iter()
                .flat_map(|(field, all)| self.refused_annotations(field, all)),
        );
        refused
    }

    /// Returns a message for each disallowed setting of a RivvenConnect.
    pub fn refused_of_connect(&self, spec: &RivvenConnectSpec) -> Vec<String> {
        let priority = spec.priority_class_name.as_deref();
        let mut refused = if super::connect::bundled_image(&spec.image).is_some() {
            self.refused_priority(priority).into_iter().collect()
        } else {
            self.refused_of_pods(&spec.image, &spec.version, priority)
        };
        if spec.tls.issuer_ref.is_some() && !self.issuers {
            refused.push(refusal("tls.issuerRef", "issuers"));
        }
        if spec.settings.metrics.service_monitor && !self.service_monitors {
            let field = "settings.metrics.serviceMonitor";
            refused.push(refusal(field, "serviceMonitors"));
        }
        let inherited = &spec.inherited_metadata.annotations;
        refused.extend(self.refused_annotations("inheritedMetadata.annotations", Some(inherited)));
        refused.extend(self.refused_annotations("podAnnotations", Some(&spec.pod_annotations)));
        refused
    }

    /// The annotations that a backup, a restore or a user may not put on its objects.
    pub(crate) fn refused_of_metadata(&self, inherited: &InheritedMetadata) -> Vec<String> {
        self.refused_annotations(
            "inheritedMetadata.annotations",
            Some(&inherited.annotations),
        )
    }

    fn refused_of_pods(
        &self,
        image: &str,
        version: &str,
        priority_class: Option<&str>,
    ) -> Vec<String> {
        let image = reference(image, version);
        let mut refused = Vec::new();
        if !matches(&self.images, &image) {
            refused.push(refusal(&format!("image {image}"), "images"));
        }
        refused.extend(self.refused_priority(priority_class));
        refused
    }

    pub(crate) fn has_image(&self, image: &str, version: &str) -> bool {
        matches(&self.images, &reference(image, version))
    }

    pub(crate) fn refused_priority(&self, class: Option<&str>) -> Option<String> {
        let class =
            class.filter(|class| !class.is_empty() && !matches(&self.priority_classes, class))?;
        Some(refusal(
            &format!("priorityClassName {class}"),
            "priorityClasses",
        ))
    }

    fn refused_annotations(
        &self,
        field: &str,
        annotations: Option<&BTreeMap<String, String>>,
    ) -> Vec<String> {
        let refused = annotations
            .into_iter()
            .flatten()
            .filter(|(key, _)| !matches(&self.annotations, key));
        refused
            .map(|(key, _)| refusal(&format!("{field}: {key}"), "annotations"))
            .collect()
    }
}

/// The chart's `allowed.podTemplate` and `allowed.serviceAccountTokens`. The released [`Allowed`] cannot
/// get more fields.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllowedTemplates {
    pub enabled: bool,
    /// The service accounts whose token may be mounted, as `NAMESPACE/NAME`.
    pub token_accounts: Vec<String>,
}

impl AllowedTemplates {
    /// Returns a message for each disallowed part of the template of pods with this `account`.
    pub(crate) fn refused(
        &self,
        allowed: &Allowed,
        template: &PodTemplate,
        account: &str,
    ) -> Vec<String> {
        if !self.enabled {
            return vec![refusal("podTemplate", "podTemplate")];
        }
        let added = template.additions();
        let images = containers(&added).filter_map(|it| it.image.as_ref());
        let mut refused: Vec<_> = images
            .filter(|it| !matches(&allowed.images, it))
            .map(|it| refusal(&format!("podTemplate: image {it}"), "images"))
            .collect();
        for volume in added.volumes.iter().flatten() {
            let mut sources = volume.projected.iter().flat_map(|it| &it.sources).flatten();
            if sources.any(|it| it.service_account_token.is_some())
                && !matches(&self.token_accounts, account)
            {
                let what = format!(
                    "podTemplate.spec.volumes[{}]: the token of {account}",
                    volume.name
                );
                refused.push(refusal(&what, "serviceAccountTokens"));
            }
        }
        refused
    }
}

fn refusal(what: &str, value: &str) -> String {
    format!(
        "{what} is not allowed by this installation of the operator (value allowed.{value} of its chart)"
    )
}

fn matches(patterns: &[String], text: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| match pattern.strip_suffix('*') {
            Some(start) => text.starts_with(start),
            None => pattern == text,
        })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    #[test]
    fn disallowed_field_is_rejected_and_names_the_chart_value() {
        let shared = r#"{"ingress": false, "externalAccess": false, "issuers": false, "serviceMonitors": false, "images": ["r.example/rivven/*"], "annotations": ["team"], "priorityClasses": []}"#;
        let shared: Allowed = shared.parse().unwrap();
        let spec = json!({
            "image": "r.example/rivven-evil/rivvend", "priorityClassName": "system-cluster-critical",
            "ingress": { "host": "x.example", "annotations": { "team": "a", "nginx.example/snippet": "" } },
            "externalAccess": { "type": "NodePort" }, "podAnnotations": { "teams": "a" },
            "tls": { "enabled": true, "issuerRef": { "name": "i" } }, "metrics": { "serviceMonitor": true },
        });
        let refused = shared.refused_of_cluster(&serde_json::from_value(spec.clone()).unwrap());
        let named = [
            "ingress ",
            "externalAccess ",
            "tls.issuerRef ",
            "metrics.serviceMonitor ",
            "image r.example/rivven-evil",
            "priorityClassName",
            "podAnnotations: teams",
            "ingress.annotations: nginx.example/snippet",
        ];
        assert_eq!(refused.len(), named.len(), "{refused:#?}");
        for (refused, named) in refused.iter().zip(named) {
            assert!(
                refused.starts_with(named) && refused.contains("(value allowed."),
                "{refused}"
            );
        }
        let fine =
            json!({ "image": "r.example/rivven/rivvend", "podAnnotations": { "team": "a" } });
        assert_eq!(
            shared.refused_of_cluster(&serde_json::from_value(fine).unwrap()),
            Vec::<String>::new()
        );
        assert_eq!(
            Allowed::default().refused_of_cluster(&serde_json::from_value(spec).unwrap()),
            Vec::<String>::new()
        );

        let connect = json!({ "clusterRef": { "name": "x" }, "priorityClassName": "high", "podAnnotations": { "a": "" }, "settings": { "metrics": { "serviceMonitor": true } } });
        assert_eq!(
            shared
                .refused_of_connect(&serde_json::from_value(connect).unwrap())
                .len(),
            4,
            "the image, too"
        );
    }

    #[test]
    fn unknown_key_in_allowed_is_rejected() {
        assert_eq!("{}".parse(), Ok(Allowed::default()));
        assert!(r#"{"ingres": false}"#.parse::<Allowed>().is_err());
    }
}
