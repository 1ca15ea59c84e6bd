//! What the workers of a connect run with: the spec on its ConfigMap, and the values in their Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use rivven_fsm::connect::choice::{PatternTimes, Settings};
use rivven_fsm::connect::{Connector, Object, Role, Runs, Slot, worker_of};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::matching::MAX_CONFIG_MAP_BYTES;
use super::secrets::stored_secret;
use super::view::{Rendered, sink_id, unmatched_sinks};
use super::workers::{Existing, recorded_runs, running};
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::connectors::{SinkConnector, SourceConnector, StartOffset};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::connect::render::connector_type::ConnectorType;
use crate::connect::render::recorded_objects;
use crate::connect::render::text::unescaped;
use crate::connect::render::translate::{SecretData, key_of_variable, variable};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::is_controlled;
use crate::k8s::read::Reader;
use crate::names;
use crate::shared::accepted_connect::{normalized, recorded};
use crate::shared::sinks::subscription;

pub(super) const SLOTS: Annotation<Json<Vec<Slot>>> = annotations::SLOTS.holding();

/// The record of the accepted spec.
#[derive(Serialize)]
pub(crate) struct Record {
    #[serde(flatten)]
    pub spec: RivvenConnectSpec,
    #[serde(flatten)]
    pub times: Times,
}

/// The part of that record that is no field of a spec. A stored record may lack it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Times {
    patterns_since: PatternTimes,
    generation_at_upgrade: Option<i64>,
}

#[derive(Default)]
pub(super) struct Accepted {
    /// The live ConfigMap, which may be somebody else's.
    pub config_map: Option<Value>,
    /// `None`: the connect is new, or its ConfigMap has no `accepted.json`.
    pub spec: Option<Box<RivvenConnectSpec>>,
    pub placement: Runs,
    pub slots: Vec<Slot>,
    pub pattern_times: PatternTimes,
    /// The generation that the connect had when its record first got this field, or 0 if it always had the field.
    /// Only a later generation is an edit, so that an upgrade of the operator alone switches no worker.
    pub generation_at_upgrade: i64,
    /// The connectors of the workers that are deployed with another file than the ConfigMap has.
    pub outdated: BTreeSet<Connector>,
    /// Why the workers' Secrets are unknown.
    pub unreadable: Option<String>,
    /// The objects that the ConfigMap records as created.
    recorded: BTreeSet<Object>,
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

    pub(super) const fn sink(self) -> Option<&'a SinkConnector> {
        match self {
            Self::Source(_) => None,
            Self::Sink(sink) => Some(sink),
        }
    }

    pub(super) fn connector_type(self) -> ConnectorType<'a> {
        match self {
            Self::Source(source) => ConnectorType::of_source(source),
            Self::Sink(sink) => ConnectorType::of_sink(sink),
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
    pub(super) fn cached(caches: &Caches, connect: &RivvenConnect, existing: &Existing) -> Self {
        let key = ObjectKey::of(connect);
        let mut accepted = Self {
            config_map: caches.json("ConfigMap", key.namespace, &names::connect_config(key.name)),
            placement: running(existing),
            ..Self::default()
        };
        let is_own = |map: &&Value| is_controlled(&object::metadata(map), key.uid);
        let Some(own) = accepted.config_map.as_ref().filter(is_own) else {
            accepted.pattern_times = accepted.complete_times(None, connect);
            return accepted;
        };
        accepted.slots = object::metadata(own).load(SLOTS).unwrap_or_default();
        if connect.metadata.deletion_timestamp.is_some() {
            return accepted;
        }
        let map: ConfigMap = object::typed(own);
        accepted.spec = recorded(&map).map(Box::new);
        accepted.placement = recorded_runs(own);
        accepted.recorded = recorded_objects(own);
        let files = map.data.unwrap_or_default();
        accepted.outdated = existing.without_file(&files);
        let record = files.get(names::ACCEPTED_KEY);
        let times: Option<Times> = record.and_then(|it| serde_json::from_str(it).ok());
        let generation = times.as_ref().and_then(|it| it.generation_at_upgrade);
        accepted.generation_at_upgrade = generation
            .or(connect.metadata.generation)
            .unwrap_or_default();
        accepted.pattern_times =
            accepted.complete_times(times.map(|it| it.patterns_since), connect);
        accepted
    }

    /// Without `stored` times, the creation counts for every sink that the present edit has not added.
    fn complete_times(
        &self,
        stored: Option<PatternTimes>,
        connect: &RivvenConnect,
    ) -> PatternTimes {
        let is_unrecorded = stored.is_none();
        let mut times = stored.unwrap_or_default();
        let may_be_older = |sink: &SinkConnector| match (&self.spec, &self.config_map) {
            (Some(_), _) => !sink.enabled,
            (None, Some(_)) => true,
            (None, None) => {
                let is_deployed = worker_of(&self.placement, &sink_id(sink)).is_some();
                sink.enabled && (is_deployed || connect.metadata.generation == Some(1))
            }
        };
        // All records are new to a sink that has been waiting for a first topic.
        let unmatched = unmatched_sinks(connect);
        let requested = connect.spec.sinks.iter();
        let older = requested
            .filter(|it| unmatched.contains(&sink_id(it)) || (is_unrecorded && may_be_older(it)));
        for sink in self.spec.iter().flat_map(|it| &it.sinks).chain(older) {
            times.add_since_creation(subscription(sink));
        }
        times
    }

    pub(super) async fn read_secrets(
        &mut self,
        reader: &Reader,
        key: ObjectKey<'_>,
    ) -> Result<(), ObserveError> {
        for object in &self.recorded {
            if let Object::Secret(index) = *object
                && let Some(secret) = stored_secret(reader, key, index).await?
                && is_controlled(&secret.metadata, key.uid)
            {
                self.secrets.insert(index, secret);
            }
        }
        Ok(())
    }

    /// Returns a connector with these settings, unless it is stopped.
    pub(super) fn selected<'a>(
        &'a self,
        requested: &'a RivvenConnectSpec,
        id: &Connector,
        settings: Settings,
    ) -> Option<Entry<'a>> {
        match settings {
            Settings::Requested => Entry::of(requested, id),
            Settings::Accepted => self.entry(id),
            Settings::Stopped => None,
        }
    }

    pub(super) fn entry(&self, id: &Connector) -> Option<Entry<'_>> {
        Entry::of(self.spec.as_ref()?, id)
    }

    /// Gives a `startOffset` to each sink that has none.
    ///
    /// A stored `latest` may be a default that the API server has written, which `kubectl replace` or a change to
    /// server-side apply removes. That must not change an accepted sink. `timestamp` is never a default.
    pub(super) fn complete_start_offsets(&self, spec: &mut RivvenConnectSpec) {
        for sink in &mut spec.sinks {
            let accepted = self.entry(&sink_id(sink)).and_then(Entry::sink);
            let kept = accepted
                .and_then(|it| it.start_offset)
                .filter(|it| *it == StartOffset::Latest);
            sink.start_offset.get_or_insert(kept.unwrap_or_default());
        }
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
        let own = worker_of(&self.placement, id).and_then(|index| self.secrets.get(&index));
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

/// Adds the spec in force, the times of its patterns and the slots to the desired ConfigMap. Returns a warning if
/// that has no room for the spec.
pub(super) fn record(
    accepted: &Accepted,
    rendered: &mut Rendered,
    slots: &Vec<Slot>,
) -> Option<String> {
    let desired = rendered.objects.desired.get_mut(&Object::ConfigMap)?;
    let record = Record {
        spec: normalized(rendered.in_force.spec.clone()),
        times: Times {
            patterns_since: rendered.starts.next.clone(),
            generation_at_upgrade: Some(accepted.generation_at_upgrade),
        },
    };
    let mut has_room = true;
    object::edit(desired, |map: &mut ConfigMap| {
        map.metadata
            .store_any(SLOTS, Some(slots).filter(|it| !it.is_empty()));
        let files = map.data.get_or_insert_default();
        files.insert(names::ACCEPTED_KEY.to_owned(), json!(record).to_string());
        let bytes: usize = files.iter().map(|(key, text)| key.len() + text.len()).sum();
        has_room = bytes <= MAX_CONFIG_MAP_BYTES;
        if !has_room {
            files.remove(names::ACCEPTED_KEY);
        }
    });
    let warning = "the ConfigMap has no room for the accepted spec, so a wrong edit stops its connector: move connectors to another RivvenConnect";
    (!has_room).then(|| warning.to_owned())
}
