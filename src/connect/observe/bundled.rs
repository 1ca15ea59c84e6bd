//! Decides whether a connect runs the worker in the operator's own image.

use rivven_fsm::connect::is_bundled_by_default;

use super::workers::Existing;
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnect;
use crate::api::connect::BUNDLED;
use crate::connect::render::translate::{RELEASED_IMAGE, needs_shipped};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::names;
use crate::observer::Observer;

/// Returns the connect with the operator's image, if it runs that.
pub(super) fn resolve(
    observer: &Observer,
    connect: &RivvenConnect,
    existing: &Existing,
) -> Option<Box<RivvenConnect>> {
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let image = observer.settings.backup_image.as_ref()?;
    let recorded = || {
        let name = names::connect_config(key.name);
        let map = observer.caches.config_maps.get(key.namespace, &name)?;
        is_controlled(&map.metadata, key.uid).then(|| map.metadata.has(annotations::BUNDLED_WORKER))
    };
    let by_default = || {
        let (namespace, name) = spec.cluster_ref.target(key.namespace);
        let has_tls = observer
            .caches
            .is_cluster(namespace, name, |it| it.spec.tls.enabled);
        is_bundled_by_default(
            recorded(),
            existing.are_bundled(),
            needs_shipped(spec, has_tls),
        )
    };
    (spec.image == BUNDLED || (spec.image == RELEASED_IMAGE && by_default())).then(|| {
        let mut resolved = Box::new(connect.clone());
        resolved.spec.set_bundled_image(image);
        resolved
    })
}
