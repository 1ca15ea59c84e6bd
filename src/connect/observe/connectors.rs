//! Validates and translates the connectors of a spec. Yields to other tasks between connectors.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::cluster::RejectedRequest;
use rivven_fsm::connect::{Connector, NewTopic, Runs, TopicRules, Topics};
use rivven_fsm::topic::Cluster;
use rivven_fsm::{Cause, Reason};
use tokio::task::yield_now;

use super::secrets::Secrets;
use super::topics::{check_name, managed_topics, missing_topics, read_by, requested_topics, rules};
use super::view::{ConnectView, sink_id, source_id};
use super::{slots, webhooks};
use crate::api::RivvenConnect;
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::connect::render::image::is_shipped;
use crate::connect::render::translate::{self, Translated};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::memory::Memory;
use crate::shared::packs;

/// Returns the worker configuration of the connectors that can run. Records in the view why the
/// others cannot, the topics that sinks read, and the topics to create.
pub(super) async fn translate_connectors(
    caches: &Caches,
    memory: &Memory,
    connect: &RivvenConnect,
    (topics, matched): (&BTreeSet<String>, &BTreeMap<String, Vec<String>>),
    forbidden: &BTreeMap<Connector, Cause>,
    secrets: &Secrets,
    view: &mut ConnectView,
) -> BTreeMap<Connector, Translated> {
    let observation = &mut view.observation;
    let managed = managed_topics(caches, connect);
    let refused_topics = match &observation.cluster {
        Cluster::Ready { uid, .. } => rejected_topics(memory, uid),
        _ => BTreeMap::new(),
    };
    let requested = requested_topics(connect);
    let rules = rules(
        connect,
        &observation.cluster,
        topics,
        &managed,
        &requested,
        &refused_topics,
    );
    let completed = |id: &Connector| {
        observation
            .requested
            .connectors
            .iter()
            .any(|w| w.completed && w.id == *id)
    };
    let (translated, refused) = translate_each(
        (caches, connect),
        (&rules, matched),
        forbidden,
        secrets,
        &observation.placement.runs,
        completed,
        &mut view.reads,
    )
    .await;
    let runs = |id: &Connector| translated.contains_key(id);
    let waits = |id: &Connector| {
        refused
            .get(id)
            .is_some_and(|refusal| refusal.reason == Reason::BrokerRefused)
    };
    let again = missing_topics(connect, &rules, waits).into_iter();
    observation.topics = Topics::Known {
        missing: missing_topics(connect, &rules, runs),
        again: again
            .filter(|topic| {
                rules
                    .refused
                    .get(topic)
                    .is_some_and(|rejection| rejection.retry)
            })
            .collect(),
    };
    for requested in &mut observation.requested.connectors {
        requested.refusal = refused.get(&requested.id).cloned();
    }
    translated
}

/// Translates or refuses each enabled connector that has not completed.
async fn translate_each(
    (caches, connect): (&Caches, &RivvenConnect),
    (rules, matched): (&TopicRules<'_>, &BTreeMap<String, Vec<String>>),
    forbidden: &BTreeMap<Connector, Cause>,
    secrets: &Secrets,
    running: &Runs,
    completed: impl Fn(&Connector) -> bool,
    reads: &mut BTreeMap<Connector, Vec<String>>,
) -> (BTreeMap<Connector, Translated>, BTreeMap<Connector, Cause>) {
    let spec = &connect.spec;
    let secret = |name: Option<&String>| match name {
        None => Ok(None),
        Some(name) => match secrets.get(name) {
            Some(Some(data)) => Ok(Some(data.as_ref())),
            _ => Err(Cause {
                reason: Reason::PrerequisiteMissing,
                message: format!("configSecretRef: Secret {name} does not exist"),
            }),
        },
    };
    let permitted = |id| forbidden.get(&id).cloned().map_or(Ok(()), Err);
    let source = |source: &SourceConnector| {
        permitted(source_id(source))?;
        check_name(&source.topic)?;
        rules.check(&source.topic)?;
        if is_shipped(&spec.image) {
            slots::check_unique(connect, source)?;
            let secret = secret(source.config_secret_ref.as_ref());
            slots::check_server_id(connect, source, secret.ok().flatten(), running)?;
        }
        webhooks::own_port(connect, source)?;
        translate::check_source(source, &spec.image, &spec.version)?;
        translate::source(
            source,
            &spec.image,
            secret(source.config_secret_ref.as_ref())?,
        )
    };
    let mut sink = |sink: &SinkConnector| {
        permitted(sink_id(sink))?;
        if rules.replicates && sink.start_time.is_some() && !is_shipped(&spec.image) {
            return Err(Cause::new(
                Reason::NotSupportedByOperator,
                "startTime: with brokers that replicate, only rivven-worker starts at a time; set image to bundled",
            ));
        }
        let read = reads
            .entry(sink_id(sink))
            .or_insert(read_by(sink, rules, matched)?);
        let cluster = spec.cluster_ref.target(ObjectKey::of(connect).namespace);
        if !is_shipped(&spec.image)
            && let Some(why) = read
                .iter()
                .find_map(|it| packs::in_topic(caches, cluster, it))
        {
            return Err(translate::cannot_unpack(&why));
        }
        translate::sink(
            sink,
            &spec.image,
            read,
            secret(sink.config_secret_ref.as_ref())?,
        )
    };
    let (mut translated, mut refused) = (BTreeMap::new(), BTreeMap::new());
    let mut add = |id, outcome| match outcome {
        _ if completed(&id) => {}
        Ok(entry) => drop(translated.insert(id, entry)),
        Err(refusal) => drop(refused.insert(id, refusal)),
    };
    for connector in spec.sources.iter().filter(|source| source.enabled) {
        yield_now().await;
        add(source_id(connector), source(connector));
    }
    for connector in spec.sinks.iter().filter(|sink| sink.enabled) {
        yield_now().await;
        add(sink_id(connector), sink(connector));
    }
    (translated, refused)
}

fn rejected_topics(memory: &Memory, cluster: &str) -> BTreeMap<NewTopic, RejectedRequest> {
    memory.update(cluster, |state| {
        let rejected = state.rejected_topics.iter();
        rejected
            .filter(|(_, rejection)| !rejection.is_expired())
            .map(|(topic, rejection)| (topic.clone(), rejection.observed()))
            .collect()
    })
}
