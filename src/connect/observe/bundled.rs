//! Finds out whether a connect runs the worker in the operator's own image, and keeps from the released worker
//! the connectors with which it would lose records.

use rivven_fsm::connect::{Candidate, Connector, DefaultWorker, Obstacle, worker_of};
use rivven_fsm::status::{Cause, Reason};

use super::accepted::{Accepted, Entry};
use super::view::enabled_connectors;
use super::workers::Existing;
use crate::annotations::{self, Annotations};
use crate::api::connect::BUNDLED;
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::connect::render::connector_type::ConnectorType;
use crate::connect::render::image::{LAST_TESTED, RELEASED_IMAGE, USE_SHIPPED, has_released_name};
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::accepted_connect::own_config_map;

/// The worker that the requested spec runs.
pub(super) enum RequestedWorker {
    /// The spec names no image.
    Default(DefaultWorker),
    /// The spec names the released worker, and so accepts its losses.
    Released,
    Other,
}

impl RequestedWorker {
    pub(super) fn of(
        observer: &Observer,
        connect: &RivvenConnect,
        existing: &Existing,
        accepted: &Accepted,
    ) -> Self {
        let (key, spec) = (ObjectKey::of(connect), &connect.spec);
        if !has_released_name(&spec.image) {
            return Self::Other;
        }
        if spec.image != RELEASED_IMAGE {
            return Self::Released;
        }
        let was_bundled = own_config_map(&observer.caches, key)
            .map(|it| it.metadata.has(annotations::BUNDLED_WORKER))
            .or_else(|| existing.are_bundled());
        // A connect that comes from another image has never had the released worker, and chooses like a new one.
        let had_other_image =
            (accepted.spec.as_ref()).is_some_and(|it| !has_released_name(&it.image));
        let was_bundled = was_bundled.filter(|is_bundled| *is_bundled || !had_other_image);
        if observer.settings.backup_image.is_none() && was_bundled != Some(true) {
            return Self::Default(DefaultWorker::Released(None));
        }
        let candidate = |id: Connector| {
            let requested = Entry::of(spec, &id)?.connector_type();
            let running = type_on_released(accepted, &id, requested);
            Some(Candidate {
                id,
                is_bundled: requested.is_shipped(),
                is_released: requested.is_released(),
                is_lossy_addition: requested.is_lossy() && running != Some(requested),
                runs_lossy: running.is_some_and(ConnectorType::is_lossy),
            })
        };
        let connectors: Vec<_> = enabled_connectors(spec).filter_map(candidate).collect();
        let is_edited = connect.metadata.generation != Some(accepted.generation_at_upgrade);
        Self::Default(DefaultWorker::choose(was_bundled, is_edited, &connectors))
    }

    /// Writes the choice into the spec.
    pub(super) fn complete_image(&self, spec: &mut RivvenConnectSpec) {
        if matches!(self, Self::Default(DefaultWorker::Bundled)) {
            BUNDLED.clone_into(&mut spec.image);
        }
    }

    /// Refuses to start a lossy connector on the released worker, unless the spec names that worker.
    ///
    /// `image` is the one in force. It is still the released one while another image is checked, and again after
    /// a rollback.
    pub(super) fn check(
        &self,
        image: &str,
        accepted: &Accepted,
        id: &Connector,
        requested: ConnectorType<'_>,
    ) -> Result<(), Cause> {
        let is_lossy_addition = has_released_name(image)
            && requested.is_lossy()
            && type_on_released(accepted, id, requested) != Some(requested);
        if !is_lossy_addition {
            return Ok(());
        }
        let loses = format!(
            "the released worker ({LAST_TESTED}) loses records with {}",
            requested.name
        );
        let elsewhere = "put this connector into another RivvenConnect";
        let remedy = match self {
            Self::Released => return Ok(()),
            Self::Other | Self::Default(DefaultWorker::Bundled) => {
                let message = format!("it starts once the new image runs, because {loses}");
                return Err(Cause::new(Reason::CheckingPod, message));
            }
            Self::Default(DefaultWorker::Released(obstacle)) => match obstacle {
                _ if !requested.is_shipped() => "use the sink s3, gcs or azure instead".to_owned(),
                Some(Obstacle::Lacks(other)) => {
                    format!("the bundled worker cannot run {other}, so {elsewhere}")
                }
                Some(Obstacle::Changes(other)) => format!(
                    "the bundled worker would change what {other} writes, so {elsewhere}, or set image to bundled if you accept that change"
                ),
                None => USE_SHIPPED.to_owned(),
            },
        };
        let message = format!(
            "connector: {loses}; {remedy}. To accept the losses instead, set image to {RELEASED_IMAGE}:{LAST_TESTED}"
        );
        Err(Cause::new(Reason::ConnectorRefused, message))
    }
}

/// Returns the type with which the released worker runs a connector, or would run it if `replicas` were not 0.
fn type_on_released<'a>(
    accepted: &'a Accepted,
    id: &Connector,
    requested: ConnectorType<'a>,
) -> Option<ConnectorType<'a>> {
    if let Some(spec) = &accepted.spec {
        let entry = Entry::of(spec, id).filter(|_| has_released_name(&spec.image));
        return entry.map(Entry::connector_type);
    }
    // Without `accepted.json`, only the placement tells what runs, and a stopped connect has none.
    let is_stopped = accepted.config_map.is_some() && accepted.placement.is_empty();
    let is_placed = worker_of(&accepted.placement, id).is_some();
    (is_stopped || is_placed).then_some(requested)
}
