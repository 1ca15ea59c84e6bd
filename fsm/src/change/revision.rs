//! A spec, together with what the operator has chosen for its pod.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::generation::{Feature, Generation};
use super::release::Release;
use super::verdict::Strategy;

/// What the operator has chosen for a pod. It changes only when the pod is replaced anyway.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodOptions {
    #[serde(rename = "podGeneration", skip_serializing_if = "Generation::is_first")]
    pub generation: Generation,
    /// The image of each container besides the first. `None`: the pod has no such container.
    pub proxy_image: Option<String>,
    pub trimmer_image: Option<String>,
    pub check_image: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub omits_launcher: bool,
    /// Why the pod lacks something that nobody asked for.
    pub omitted_because: Option<String>,
    /// The uid of the one pod that may run without the proxy or the volume check.
    pub unprotected_pod: Option<String>,
}

impl PodOptions {
    pub fn newest() -> Self {
        Self {
            generation: Generation::NEWEST,
            ..Self::default()
        }
    }

    /// Returns true if the operator was downgraded since it rendered this pod.
    pub fn is_of_a_newer_operator(&self) -> bool {
        self.generation > Generation::NEWEST
    }

    /// Returns the image of a sidecar, if it is not the operator's `current` one.
    pub fn outdated_image(&self, current: &str) -> Option<&String> {
        let images = [&self.proxy_image, &self.trimmer_image, &self.check_image];
        images.into_iter().flatten().find(|it| *it != current)
    }

    /// Gives this image to the sidecars that the pod has.
    pub(super) fn replace_images(&mut self, image: &str) {
        let images = [
            &mut self.proxy_image,
            &mut self.trimmer_image,
            &mut self.check_image,
        ];
        for old in images.into_iter().flatten() {
            image.clone_into(old);
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Need {
    #[default]
    No,
    /// The pod has it, although the spec does not ask for it.
    ByDefault,
    Required,
}

/// What the pod of a spec needs besides its first container. The default is nothing.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Needs {
    pub proxy: Need,
    pub trimmer: Need,
    pub check: bool,
    pub launcher: bool,
    /// The spec turns the default proxy off.
    pub has_opted_out: bool,
    /// A proxy could hide aborted records from the clients of this broker, and check their logins.
    pub proxy_can_protect: bool,
    pub proxy_can_check_logins: bool,
}

/// What a pod can start without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Optional {
    Trimmer,
    /// Only at the request of a person.
    Check,
    Launcher,
}

/// A spec with its [`PodOptions`].
pub trait Revision: Clone + PartialEq {
    fn options(&self) -> &PodOptions;

    fn options_mut(&mut self) -> &mut PodOptions;

    /// Returns true if the revisions differ at most in their pod options.
    fn has_same_spec(&self, other: &Self) -> bool;

    /// With the default, no version forbids a rollback.
    fn release(&self) -> Release<'_> {
        Release::WITHOUT_VOLUMES
    }

    fn strategy(&self) -> Strategy {
        if self.release().replicas > 1 {
            Strategy::Rolling
        } else {
            Strategy::Recreate
        }
    }

    fn needs(&self) -> Needs {
        Needs::default()
    }

    /// The image that a Job must run successfully before the pod gets it.
    fn image_to_run(&self) -> Option<String> {
        None
    }

    /// Returns the image of a part that the pod has although the spec does not ask for it.
    fn optional_image(&self, part: Optional) -> Option<&String> {
        let options = self.options();
        let needs = self.needs();
        let (image, is_optional) = match part {
            Optional::Trimmer => (&options.trimmer_image, needs.trimmer != Need::Required),
            Optional::Check => (&options.check_image, true),
            Optional::Launcher => (
                &options.check_image,
                needs.launcher
                    && !options.omits_launcher
                    && options.generation.has(Feature::Launcher),
            ),
        };
        image.as_ref().filter(|_| is_optional)
    }

    /// Returns true if the pod lacks the proxy or the volume check, although its generation has that container.
    fn lacks_safeguard(&self) -> bool {
        let (options, needs) = (self.options(), self.needs());
        let lacks_check = needs.check && options.check_image.is_none();
        let lacks_proxy = needs.proxy == Need::ByDefault && options.proxy_image.is_none();
        (lacks_check && options.generation.has(Feature::VolumeCheck))
            || (lacks_proxy && options.generation.has(Feature::Workarounds))
    }

    /// Returns true if the pod has a proxy that `sidecars.proxyDisabled` can take away.
    fn has_default_proxy(&self) -> bool {
        self.needs().proxy == Need::ByDefault && self.options().proxy_image.is_some()
    }

    /// Returns this revision without those of the `parts` that the spec does not ask for.
    #[must_use]
    fn without(&self, parts: &[Optional], why: &str) -> Self {
        let mut smaller = self.clone();
        let options = smaller.options_mut();
        for part in parts
            .iter()
            .filter(|it| self.optional_image(**it).is_some())
        {
            match part {
                Optional::Trimmer => options.trimmer_image = None,
                Optional::Check => options.check_image = None,
                Optional::Launcher => options.omits_launcher = true,
            }
            options.omitted_because = Some(why.to_owned());
        }
        smaller
    }

    /// Returns this revision with everything that it needs, from this image.
    #[must_use]
    fn with_image(&self, image: &str) -> Self {
        let needs = self.needs();
        let mut complete = self.clone();
        let options = complete.options_mut();
        options.proxy_image = (needs.proxy != Need::No).then(|| image.to_owned());
        options.trimmer_image = (needs.trimmer != Need::No).then(|| image.to_owned());
        options.check_image = needs.check.then(|| image.to_owned());
        options.omits_launcher = false;
        complete
    }

    #[must_use]
    fn with_generation(&self, generation: Generation) -> Self {
        let mut revision = self.clone();
        revision.options_mut().generation = generation;
        revision
    }

    /// Returns true if the pod has a proxy that hides aborted records.
    fn hides_aborted_records(&self) -> bool {
        let options = self.options();
        options.generation.has(Feature::Workarounds)
            && options.proxy_image.is_some()
            && self.needs().proxy_can_protect
    }
}
