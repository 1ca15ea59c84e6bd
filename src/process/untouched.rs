//! Detects a first start: no operator has written to a custom resource, so none has work in flight.
//!
//! An operator writes its finalizer, an annotation or a status phase to a custom resource before it
//! creates anything for it.

use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::core::{DynamicObject, ObjectList, Request};
use kube::{Client, Resource};
use rivven_fsm::Kind;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::{api, names};

/// The list limit per kind. With more objects, the new leader simply waits ten seconds.
const MAX_OBJECTS: u32 = 20;

/// Returns true if no operator has written to a custom resource in these namespaces (`None` means
/// all). Returns false if a list fails.
pub async fn untouched(client: Client, scopes: Vec<Option<String>>) -> bool {
    let checks = scopes
        .iter()
        .flat_map(|scope| Kind::ALL.map(|kind| are_new(&client, kind, scope.as_deref())));
    join_all(checks).await.into_iter().all(|new| new)
}

async fn are_new(client: &Client, kind: Kind, scope: Option<&str>) -> bool {
    let page = ListParams::default().limit(MAX_OBJECTS);
    let path = DynamicObject::url_path(&api::resource(kind), scope);
    let Ok(request) = Request::new(path).list(&page) else {
        return false;
    };
    match client.request::<ObjectList<Partial>>(request).await {
        Ok(found) => {
            let has_more = found
                .metadata
                .continue_
                .is_some_and(|rest| !rest.is_empty());
            !has_more && found.items.iter().all(Partial::is_new)
        }
        Err(_) => false,
    }
}

/// The parts of a custom resource that an operator writes.
#[derive(Clone, Deserialize)]
struct Partial {
    metadata: ObjectMeta,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Default, Deserialize)]
struct Status {
    phase: Option<IgnoredAny>,
}

impl Partial {
    /// Annotations that users set with our prefix count too. At worst that costs ten seconds.
    fn is_new(&self) -> bool {
        let mut annotations = self.metadata.annotations.iter().flatten();
        let mut finalizers = self.metadata.finalizers.iter().flatten();
        self.status.phase.is_none()
            && !finalizers.any(|name| name == names::FINALIZER)
            && !annotations.any(|(name, _)| name.starts_with(names::PREFIX))
    }
}
