//! A spec with everything else that its pod template is rendered from.

use std::borrow::Cow;

use rivven_fsm::cluster::{self as fsm, Capabilities};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::common::is_false;
use crate::api::reach::Reach;
use crate::api::{AuthMechanism, RivvenClusterSpec};
use crate::broker::capabilities::{may_need_workarounds, proxy_knows_protocol};
use crate::broker::{as_reported, capabilities, capabilities_of};
use crate::cluster::render::{self, Generation};
use crate::k8s::compare;
use crate::k8s::pod_spec::Template;

/// A spec, with its capability overrides and its pod generation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    /// The spec.
    #[serde(flatten)]
    pub spec: RivvenClusterSpec,
    /// The value of [`capabilities::ANNOTATION`] at that time. It is kept because restarting clustered brokers
    /// with a different `clustering` capability would turn them into unrelated stores.
    #[serde(
        rename = "capabilities",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) overrides: Option<String>,
    /// The generation of its pod template.
    #[serde(
        rename = "podGeneration",
        default,
        skip_serializing_if = "Generation::is_first"
    )]
    pub(super) generation: Generation,
    /// The image of the TLS proxy. Like the generation, it changes only when brokers restart anyway.
    #[serde(
        rename = "proxyImage",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) proxy_image: Option<String>,
    /// The image of the container that trims the write-ahead log, which changes like the proxy's.
    /// `None`: the pod has no such container.
    #[serde(
        rename = "trimmerImage",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) trimmer_image: Option<String>,
    /// The same for the container that checks the volume.
    #[serde(
        rename = "checkImage",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) check_image: Option<String>,
    /// Why the pod lacks a container that nobody asked for.
    #[serde(
        rename = "omittedBecause",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) omitted_because: Option<String>,
    /// The proxy was left out once, because no node had room for the pod.
    #[serde(rename = "triedSmallerPod", default, skip_serializing_if = "is_false")]
    pub(super) has_tried_smaller_pod: bool,
    /// The launcher kept the pod from starting.
    #[serde(rename = "omitsLauncher", default, skip_serializing_if = "is_false")]
    pub(super) omits_launcher: bool,
}

/// The containers that a broker can start without, the most important one first.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Optional {
    Trimmer,
    Check,
    Proxy,
    Launcher,
}

impl Revision {
    /// Returns the brokers' capabilities, or the error in the annotation.
    pub(super) fn check(&self) -> Result<Capabilities, String> {
        capabilities_of(
            self.spec.release(),
            self.spec.replicas,
            self.overrides.as_deref(),
        )
    }

    /// Returns the capabilities according to the spec. Ignores an invalid annotation.
    pub(super) fn capabilities(&self) -> Capabilities {
        self.check()
            .unwrap_or_else(|_| capabilities(self.spec.release()))
    }

    /// Returns the capabilities, using the brokers' reported versions if the spec is inconclusive.
    pub(super) fn as_reported(&self, brokers: &[fsm::Broker]) -> Capabilities {
        let versions = brokers.iter().filter_map(|broker| match &broker.answer {
            fsm::Answer::Reported { version, .. } => Some(version.as_str()),
            _ => None,
        });
        as_reported(
            self.capabilities(),
            self.spec.release(),
            versions,
            self.overrides.as_deref(),
        )
    }

    pub(super) fn has_proxy(&self) -> bool {
        self.spec.has_proxy(self.capabilities())
    }

    pub(super) fn has_default_proxy(&self) -> bool {
        self.spec.has_default_proxy(self.capabilities())
    }

    pub(super) fn needs_check(&self) -> bool {
        self.needs_trimmer() && may_need_workarounds(self.spec.release())
    }

    /// Returns true for the published image of 0.0.22, also from a mirror that keeps its path. The entry
    /// point of any other image, or of a tag that moves, may do more than run the broker.
    pub(super) fn has_known_entry_point(&self) -> bool {
        let path = self.spec.image.split_once("/hupe1980/rivvend");
        path.is_some_and(|(_, rest)| rest.is_empty() || rest.starts_with([':', '@']))
            && proxy_knows_protocol(self.spec.release())
    }

    fn launches(&self, generation: Generation) -> bool {
        generation >= Generation::LAUNCHED && self.has_known_entry_point() && !self.omits_launcher
    }

    /// Returns true if the pod has a proxy that hides aborted records.
    pub(super) fn hides_aborted_records(&self) -> bool {
        self.generation >= Generation::PROTECTED
            && self.proxy_image.is_some()
            && self.spec.proxy_can_protect(self.capabilities())
    }

    /// Returns the image of a container that the pod has although the spec does not ask for it. A spec
    /// asks for the trimmer by saying how large it is.
    pub(super) fn optional_image(&self, container: Optional) -> Option<&String> {
        match container {
            Optional::Trimmer => self
                .trimmer_image
                .as_ref()
                .filter(|_| self.spec.trimmer_resources().is_none()),
            Optional::Check => self.check_image.as_ref(),
            Optional::Launcher => self
                .check_image
                .as_ref()
                .filter(|_| self.launches(self.generation)),
            Optional::Proxy => self
                .proxy_image
                .as_ref()
                .filter(|_| self.has_default_proxy()),
        }
    }

    /// Returns this revision without those of the `containers` that the spec does not ask for.
    pub(super) fn without(&self, containers: &[Optional], why: &str) -> Box<Self> {
        let mut smaller = Box::new(self.clone());
        for container in containers
            .iter()
            .filter(|it| self.optional_image(**it).is_some())
        {
            match container {
                Optional::Trimmer => smaller.trimmer_image = None,
                Optional::Check => smaller.check_image = None,
                Optional::Launcher => smaller.omits_launcher = true,
                Optional::Proxy => smaller.proxy_image = None,
            }
            smaller.omitted_because = Some(why.to_owned());
        }
        smaller
    }

    /// Client certificates alone are a setting of TLS.
    pub(super) fn has_logins(&self) -> bool {
        self.proxy_checks_logins() || self.spec.auth.enabled && !self.has_proxy()
    }

    pub(super) fn proxy_checks_logins(&self) -> bool {
        self.spec.proxy_checks_logins(self.capabilities())
    }

    /// Returns true for a standalone broker that never replays its write-ahead log.
    pub(super) fn needs_trimmer(&self) -> bool {
        let capabilities = self.capabilities();
        !capabilities.crash_safe_records && !capabilities.clustering
    }

    /// Returns the render input for this revision.
    pub(super) fn input<'a>(&'a self, of: &render::Input<'a>) -> render::Input<'a> {
        render::Input {
            spec: &self.spec,
            capabilities: self.capabilities(),
            ..*of
        }
    }

    /// Renders the pod template.
    pub(super) fn pod(&self, input: &render::Input<'_>) -> Template {
        self.at(self.generation, input)
    }

    /// Returns the hash of the pod template without the images of its sidecars, which an upgrade of
    /// the operator changes.
    pub(super) fn template(&self, input: &render::Input<'_>) -> String {
        compare::hash(&json!(self.with_sidecar_image("").pod(input)))
    }

    /// Returns this revision with this image for each sidecar that it needs.
    pub(super) fn with_sidecar_image(&self, image: &str) -> Self {
        Self {
            proxy_image: (self.has_proxy() || self.has_default_proxy()).then(|| image.to_owned()),
            check_image: self.needs_check().then(|| image.to_owned()),
            trimmer_image: self.needs_trimmer().then(|| image.to_owned()),
            omits_launcher: false,
            ..self.clone()
        }
    }

    /// Returns this revision as the target of a rollback from `newer`. It keeps the newer settings that
    /// decide which records are kept, and the narrower network and logins.
    pub(super) fn with_policies_of(
        &self,
        newer: &Self,
        input: &render::Input<'_>,
        failed_template: &str,
    ) -> Self {
        let (mut revision, newer) = (self.clone(), &newer.spec);
        let spec = &mut revision.spec;
        spec.storage.clone_from(&newer.storage);
        spec.config.log_retention_hours = newer.config.log_retention_hours;
        spec.config.log_retention_bytes = newer.config.log_retention_bytes;
        spec.network_policy.clone_from(&newer.network_policy);
        Reach::of(newer, input.closed)
            .within(Reach::of(&self.spec, input.closed))
            .apply_to(spec, input.closed);

        let (before, mut stricter) = (&self.spec.auth, revision.clone());
        let auth = &mut stricter.spec.auth;
        auth.clone_from(&newer.auth);
        let can_start = if self.proxy_checks_logins() {
            auth.rbac.enabled |= before.rbac.enabled;
            auth.mode = if auth.is_audited() {
                before.mode
            } else {
                auth.mode
            };
            auth.mechanism == before.mechanism
        } else {
            // A proxy that has run can check passwords too, unless just that is what has failed.
            auth.mechanism == Some(AuthMechanism::Scram)
                && self.proxy_image.is_some()
                && self.generation >= Generation::INSPECTED
                && stricter.template(input) != failed_template
        };
        if can_start && stricter.proxy_checks_logins() {
            stricter
        } else {
            revision
        }
    }

    /// Returns true if the revisions differ at most in their generation.
    pub(super) fn has_same_spec(&self, other: &Self) -> bool {
        (&self.spec, &self.overrides) == (&other.spec, &other.overrides)
    }

    /// Returns true if no broker restarts for this revision, so that it is proven if `other` is.
    pub(super) fn has_same_pods(&self, other: &Self, input: &render::Input<'_>) -> bool {
        self.generation == other.generation
            && self.spec.replicas == other.spec.replicas
            && self.pod(input) == other.pod(input)
    }

    /// Renders the pod template at the given generation.
    pub(super) fn at(&self, generation: Generation, input: &render::Input<'_>) -> Template {
        let (mut spec, input) = (Cow::Borrowed(&self.spec), self.input(input));
        if generation >= Generation::PROTECTED {
            if self.optional_image(Optional::Proxy).is_some() {
                render::proxy::request_by_default(spec.to_mut());
            }
        } else if spec.requests_proxy() && !spec.proxy_can_inspect(input.capabilities) {
            // Earlier releases refused this with `latest`, and their upgrade must not restart the broker.
            spec.to_mut().sidecars.get_or_insert_default().proxy_enabled = false;
        }
        let mut pod = render::broker(
            generation,
            &render::Input {
                spec: &spec,
                ..input
            },
        );
        if let Some(image) = &self.proxy_image {
            render::proxy::set_image(&mut pod, image);
        }
        if let Some(image) = &self.trimmer_image
            && generation >= Generation::TRIMMED
        {
            render::trimmer::add(&mut pod, &self.spec, image);
        }
        if let Some(image) = &self.check_image
            && generation >= Generation::CHECKED
        {
            render::trimmer::add_check(&mut pod, &self.spec, image);
            if generation >= Generation::LAUNCHED {
                render::trimmer::count_files(&mut pod, self.launches(generation));
            }
        }
        pod
    }

    /// Returns true if a newer operator rendered the pods before a downgrade. They stay unchanged.
    pub(super) fn is_of_a_newer_operator(&self) -> bool {
        self.generation > Generation::NEWEST
    }

    /// Returns the risks of lacking each later generation that changes this cluster's template.
    pub(super) fn risks(&self, input: &render::Input<'_>) -> Vec<&'static str> {
        let mut later = self.generation.later().peekable();
        if later.peek().is_none() {
            return Vec::new();
        }
        let complete = self.with_sidecar_image("");
        let mut now = complete.pod(input);
        let matters = |(generation, _): &(Generation, _)| {
            let next = complete.at(*generation, input);
            std::mem::replace(&mut now, next.clone()) != next
        };
        later.filter(matters).filter_map(|(_, risk)| risk).collect()
    }
}
