//! What the workers of a connect run with: the spec on its ConfigMap, and the values in their Secrets.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use rivven_fsm::connect::{Connector, Object, Role, Runs, Slot};
use serde_json::{Value, json};

use super::matching::MAX_CONFIG_MAP_BYTES;
use super::secrets::stored_secret;
use super::view::ConnectView;
use super::workers::{Existing, recorded_runs, running};
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::connect::render::noted;
use crate::connect::render::text::unescaped;
use crate::connect::render::translate::{SecretData, key_of_variable, variable};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::is_controlled;
use crate::names;
use crate::observer::Observer;
use crate::shared::accepted_connect::{normalized, recorded};

pub(super) const SLOTS: Annotation<Json<Vec<Slot>>> = annotations::SLOTS.holding();

#[derive(Default)]
pub(super) struct Accepted {
    /// The live ConfigMap, which may be somebody else's.
    pub config_map: Option<Value>,
    /// `None`: the connect is new, or an earlier release has written its ConfigMap.
    pub spec: Option<Box<RivvenConnectSpec>>,
    pub placement: Runs,
    pub slots: Vec<Slot>,
    secrets: BTreeMap<u32, Arc<Secret>>,
}

/// The settings of a source or a sink.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Entry<'a> {
    Source(&'a SourceConnector),
    Sink(&'a SinkConnector),
}

impl<'a> Entry<'a> {
    /// Finds an enabled connector.
    pub(super) fn of(spec: &'a RivvenConnectSpec, id: &Connector) -> Option<Self> {
        let (mut sources, mut sinks) = (spec.sources.iter(), spec.sinks.iter());
        match id.role {
            Role::Source => sources
                .find(|it| it.enabled && it.name == id.name)
                .map(Self::Source),
            Role::Sink => sinks
                .find(|it| it.enabled && it.name == id.name)
                .map(Self::Sink),
        }
    }

    pub(super) const fn secret(self) -> Option<&'a String> {
        match self {
            Self::Source(source) => source.config_secret_ref.as_ref(),
            Self::Sink(sink) => sink.config_secret_ref.as_ref(),
        }
    }
}

impl Accepted {
    pub(super) async fn read(
        observer: &Observer,
        connect: &RivvenConnect,
        existing: &Existing,
    ) -> Result<Self, ObserveError> {
        let key = ObjectKey::of(connect);
        let config_map =
            observer
                .caches
                .json("ConfigMap", key.namespace, &names::connect_config(key.name));
        let mut accepted = Self {
            config_map,
            placement: running(existing),
            ..Self::default()
        };
        let is_own = |map: &&Value| is_controlled(&object::metadata(map), key.uid);
        let Some(own) = accepted.config_map.as_ref().filter(is_own) else {
            return Ok(accepted);
        };
        accepted.slots = object::metadata(own).load(SLOTS).unwrap_or_default();
        if connect.metadata.deletion_timestamp.is_some() {
            return Ok(accepted);
        }
        accepted.spec = recorded(&object::typed(own)).map(Box::new);
        accepted.placement = recorded_runs(own);
        for object in noted(own) {
            if let Object::Secret(index) = object
                && let Some(secret) = stored_secret(&observer.reader, key, index).await?
                && is_controlled(&secret.metadata, key.uid)
            {
                accepted.secrets.insert(index, secret);
            }
        }
        Ok(accepted)
    }

    pub(super) fn entry(&self, id: &Connector) -> Option<Entry<'_>> {
        Entry::of(self.spec.as_ref()?, id)
    }

    /// Returns the content that a connector's Secret had when it was accepted, if a worker still has it.
    pub(super) fn values(&self, id: &Connector) -> Option<SecretData> {
        let prefix = variable(id, "");
        let values = |secret: &Arc<Secret>| {
            let variables = secret.data.iter().flatten();
            let data: SecretData = variables
                .filter_map(|(name, value)| {
                    Some((
                        key_of_variable(&prefix, name)?,
                        unescaped(&value.0)?.into_bytes(),
                    ))
                })
                .collect();
            (!data.is_empty()).then_some(data)
        };
        self.entry(id)?.secret()?;
        let worker = self.placement.iter().find(|(_, runs)| runs.contains(id));
        let own = worker.and_then(|(index, _)| self.secrets.get(index));
        own.into_iter()
            .chain(self.secrets.values())
            .find_map(values)
    }

    pub(super) fn differs_from(&self, spec: &RivvenConnectSpec) -> bool {
        self.spec
            .as_ref()
            .is_some_and(|it| **it != normalized(spec.clone()))
    }
}

/// Adds the spec in force and the slots to the desired ConfigMap.
pub(super) fn record(view: &mut ConnectView, slots: &Vec<Slot>) {
    let Some(desired) = view.desired.get_mut(&Object::ConfigMap) else {
        return;
    };
    let spec = json!(normalized(view.in_force.spec.clone())).to_string();
    object::edit(desired, |map: &mut ConfigMap| {
        map.metadata
            .store_any(SLOTS, Some(slots).filter(|it| !it.is_empty()));
        let files = map.data.get_or_insert_default();
        files.insert(names::ACCEPTED_KEY.to_owned(), spec);
        let bytes: usize = files.iter().map(|(key, text)| key.len() + text.len()).sum();
        if bytes > MAX_CONFIG_MAP_BYTES {
            files.remove(names::ACCEPTED_KEY);
            let warning = "the ConfigMap has no room for the accepted spec, so a wrong edit stops its connector: move connectors to another RivvenConnect";
            view.findings.connector_warnings.push(warning.to_owned());
        }
    });
}
