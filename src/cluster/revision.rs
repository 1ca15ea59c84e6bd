//! A spec with everything else that its pod template is rendered from.

use std::borrow::Cow;
use std::ops::Not;

use rivven_fsm::change::latest::LATEST;
use rivven_fsm::change::release::Release;
use rivven_fsm::change::{self, Feature, Generation, Need, Needs, PodOptions, Revision as _};
use rivven_fsm::cluster::Capabilities;
use rivven_fsm::facts;
use serde::{Deserialize, Serialize};

use crate::api::RivvenClusterSpec;
use crate::api::common::reference;
use crate::broker::capabilities::{may_need_workarounds, proxy_knows_protocol};
use crate::broker::{as_reported, capabilities, capabilities_of};
use crate::cluster::render;
use crate::k8s::pod_spec::Template;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Revision {
    /// It is boxed, because revisions are held across awaits.
    #[serde(flatten)]
    pub(super) spec: Box<RivvenClusterSpec>,
    /// The value of [`capabilities::ANNOTATION`] at that time. It is kept because restarting clustered brokers
    /// with a different `clustering` capability would turn them into unrelated stores.
    #[serde(
        rename = "capabilities",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) overrides: Option<String>,
    /// `spec.version` is the one that the last healthy pod ran under the tag `latest`, so a rollback to that
    /// pod is no downgrade.
    #[serde(rename = "sameAsLatest", default, skip_serializing_if = "Not::not")]
    pub(super) is_same_as_latest: bool,
    #[serde(flatten)]
    pub(super) options: PodOptions,
}

impl change::Revision for Revision {
    fn options(&self) -> &PodOptions {
        &self.options
    }

    fn options_mut(&mut self) -> &mut PodOptions {
        &mut self.options
    }

    fn has_same_spec(&self, other: &Self) -> bool {
        self.spec == other.spec && self.overrides == other.overrides
    }

    fn release(&self) -> Release<'_> {
        let version = if self.is_same_as_latest {
            LATEST
        } else {
            self.spec.release()
        };
        Release::new(&self.spec.image, version, self.spec.replicas)
    }

    fn image_to_run(&self) -> Option<String> {
        Some(reference(&self.spec.image, &self.spec.version))
    }

    fn needs(&self) -> Needs {
        let spec = &self.spec;
        let broker = self.capabilities();
        let need = |is_required, is_default| match (is_required, is_default) {
            (true, _) => Need::Required,
            (false, true) => Need::ByDefault,
            (false, false) => Need::No,
        };
        // Such a broker never replays its write-ahead log. A spec asks for the trimmer by giving its size.
        let is_unsafe = !broker.crash_safe_records && !broker.clustering;
        Needs {
            proxy: need(spec.has_proxy(broker), spec.has_default_proxy(broker)),
            trimmer: need(is_unsafe && spec.trimmer_resources().is_some(), is_unsafe),
            check: is_unsafe && may_need_workarounds(spec.release()),
            launcher: self.has_known_entry_point(self.options.generation),
            has_opted_out: spec.disables_proxy(),
            proxy_can_protect: spec.proxy_can_protect(broker),
            proxy_can_check_logins: spec.proxy_can_inspect(broker),
        }
    }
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
    pub(crate) fn capabilities(&self) -> Capabilities {
        self.check()
            .unwrap_or_else(|_| capabilities(self.spec.release()))
    }

    /// Returns the capabilities, using the brokers' reported versions if the spec is inconclusive.
    pub(super) fn as_reported(&self, brokers: &[facts::Broker]) -> Capabilities {
        let versions = brokers.iter().filter_map(facts::Broker::version);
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

    /// Returns true for the published image of a tested version, also from a mirror. The entry
    /// point of any other image, or of a tag that moves, may do more than run the broker.
    fn has_known_entry_point(&self, generation: Generation) -> bool {
        let image = &self.spec.image;
        let rest = if generation.has(Feature::PortableLauncher) {
            image
                .rsplit('/')
                .next()
                .and_then(|name| name.strip_prefix("rivvend"))
        } else {
            image.split_once("/hupe1980/rivvend").map(|(_, rest)| rest)
        };
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '@']))
            && proxy_knows_protocol(self.spec.release())
    }

    /// Client certificates alone are a setting of TLS.
    pub(super) fn has_logins(&self) -> bool {
        self.proxy_checks_logins() || self.spec.auth.enabled && !self.has_proxy()
    }

    pub(super) fn proxy_checks_logins(&self) -> bool {
        self.spec.proxy_checks_logins(self.capabilities())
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
        self.at(self.options.generation, input)
    }

    fn at(&self, generation: Generation, input: &render::Input<'_>) -> Template {
        let input = self.input(input);
        let mut spec = Cow::Borrowed(input.spec);
        if generation.has(Feature::Workarounds) {
            if self.has_default_proxy() {
                render::proxy::request_by_default(spec.to_mut());
            }
        } else if spec.requests_proxy() && !spec.proxy_can_inspect(input.capabilities) {
            // With `latest`, such a spec can be stored as refused, and an upgrade must not restart the broker.
            spec.to_mut().sidecars.get_or_insert_default().proxy_enabled = false;
        }
        let mut pod = render::broker(
            generation,
            &render::Input {
                spec: &spec,
                ..input
            },
        );
        if let Some(image) = &self.options.proxy_image {
            render::proxy::set_image(&mut pod, image);
        }
        if let Some(image) = &self.options.trimmer_image
            && generation.has(Feature::Trimmer)
        {
            render::trimmer::add(&mut pod, &self.spec, image);
        }
        if let Some(image) = &self.options.check_image
            && generation.has(Feature::VolumeCheck)
        {
            render::trimmer::add_check(&mut pod, &self.spec, image);
            if generation.has(Feature::FasterCheck) && self.spec.trimmer_resources().is_none() {
                render::trimmer::raise_cpu_of_check(&mut pod);
            }
            if generation.has(Feature::Launcher) {
                let launches =
                    self.has_known_entry_point(generation) && !self.options.omits_launcher;
                render::trimmer::count_files(&mut pod, launches);
                if launches && generation.has(Feature::PortableLauncher) {
                    render::trimmer::mark_launcher_as_disposable(&mut pod);
                }
                if generation.has(Feature::BlankGuard) {
                    render::trimmer::guard_against_blank_volume(&mut pod, launches);
                }
            }
        }
        pod.extend(self.spec.pod_template.as_ref());
        pod
    }

    /// Returns the risks of lacking each later generation that changes this cluster's template.
    pub(super) fn risks(&self, input: &render::Input<'_>) -> Vec<&'static str> {
        let mut later = self.options.generation.later().peekable();
        if later.peek().is_none() {
            return Vec::new();
        }
        let complete = self.with_image("");
        let mut now = complete.pod(input);
        let matters = |(generation, _): &(Generation, _)| {
            let next = complete.at(*generation, input);
            std::mem::replace(&mut now, next.clone()) != next
        };
        later.filter(matters).filter_map(|(_, risk)| risk).collect()
    }
}
