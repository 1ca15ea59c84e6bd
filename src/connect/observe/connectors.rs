//! Validates and translates the connectors of a spec. Yields to other tasks between connectors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivven_fsm::connect::{Connector, Slot, TopicRules};
use rivven_fsm::facts::Cluster;
use rivven_fsm::status::{Cause, Reason};
use tokio::task::yield_now;

use super::accepted::Entry;
use super::login::Access;
use super::scope::Scope;
use super::secrets::Secrets;
use super::slots::Claims;
use super::topics::{check_name, read_by, rules};
use super::view::{enabled_connectors, source_id};
use super::{groups, server_ids, webhooks};
use crate::api::RivvenConnect;
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::connect::render::checks;
use crate::connect::render::image::is_shipped;
use crate::connect::render::translate::{self, SecretData, Translated};
use crate::shared::packs;

/// The connectors that have their last accepted settings, each with the values of its Secret.
pub(super) type Kept = BTreeMap<Connector, Option<Arc<SecretData>>>;

pub(super) struct Checks<'a> {
    pub scope: &'a Scope<'a>,
    pub connect: &'a RivvenConnect,
    /// The topics that the patterns of each sink match.
    pub matched: &'a BTreeMap<String, Vec<String>>,
    pub secrets: &'a Secrets,
    pub kept: &'a Kept,
}

pub(super) struct Outcome {
    pub translated: BTreeMap<Connector, Translated>,
    pub refused: BTreeMap<Connector, Cause>,
    /// The topics that each sink reads.
    pub reads: BTreeMap<Connector, Vec<String>>,
    pub slots: Vec<Slot>,
}

impl Checks<'_> {
    /// Translates or refuses each enabled connector that has not completed.
    pub(super) async fn run(
        &self,
        cluster: &Cluster,
        topics: &BTreeSet<String>,
        access: &Access,
    ) -> Outcome {
        let (connect, spec) = (self.connect, &self.connect.spec);
        let rules = rules(self.scope.observer, connect, cluster, topics);
        let caches = &self.scope.observer.caches;
        let mut forbidden = groups::refusals(caches, connect, self.scope.accepted, self.matched);
        forbidden.extend(access.forbidden(connect));
        let completed = self.scope.existing.completed(spec);
        let claims = Claims::of(self.scope, connect, |it| self.secret(&source_id(it)).ok());
        let mut outcome = Outcome {
            translated: BTreeMap::new(),
            refused: BTreeMap::new(),
            reads: BTreeMap::new(),
            slots: claims.wanted.clone(),
        };
        for id in enabled_connectors(spec).filter(|id| !completed.contains_key(id)) {
            yield_now().await;
            let Some(entry) = Entry::of(spec, &id) else {
                continue;
            };
            let (worker, accepted) = (self.scope.worker, self.scope.accepted);
            let safety = worker.check(&spec.image, accepted, &id, entry.connector_type());
            let translated = match (forbidden.remove(&id).or(safety.err()), entry) {
                (Some(refusal), _) => Err(refusal),
                (None, Entry::Source(source)) => self.source(&id, source, &rules, &claims),
                (None, Entry::Sink(sink)) => self.sink(&id, sink, &rules, &mut outcome.reads),
            };
            match translated {
                Ok(mut translated) => {
                    if let Some(name) = entry.secret().filter(|_| self.scope.has_own_worker(spec)) {
                        translated.name_secret(name);
                    }
                    outcome.translated.insert(id, translated);
                }
                Err(refusal) => drop(outcome.refused.insert(id, refusal)),
            }
        }
        outcome
    }

    fn secret(&self, id: &Connector) -> Result<Option<&SecretData>, Cause> {
        let Some(name) = Entry::of(&self.connect.spec, id).and_then(Entry::secret) else {
            return Ok(None);
        };
        match self.kept.get(id).or_else(|| self.secrets.data.get(name)) {
            Some(Some(data)) => Ok(Some(data)),
            _ => Err(Cause::new(
                Reason::PrerequisiteMissing,
                format!("configSecretRef: Secret {name} does not exist"),
            )),
        }
    }

    /// A missing topic keeps a connector from starting, but stops none.
    fn check_topic(
        &self,
        id: &Connector,
        topic: &str,
        rules: &TopicRules<'_>,
    ) -> Result<(), Cause> {
        check_name(topic)?;
        if self.kept.contains_key(id) {
            Ok(())
        } else {
            rules.check(topic)
        }
    }

    fn source(
        &self,
        id: &Connector,
        source: &SourceConnector,
        rules: &TopicRules<'_>,
        claims: &Claims<'_>,
    ) -> Result<Translated, Cause> {
        let (spec, secret) = (&self.connect.spec, self.secret(id));
        self.check_topic(id, &source.topic, rules)?;
        if is_shipped(&spec.image) {
            claims.check(source)?;
            server_ids::check(
                self.connect,
                source,
                secret.clone().ok().flatten(),
                self.scope.accepted,
            )?;
        }
        webhooks::own_port(self.connect, source)?;
        checks::check_source(source, &spec.image, &spec.version)?;
        translate::source(source, &spec.image, secret?)
    }

    fn sink(
        &self,
        id: &Connector,
        sink: &SinkConnector,
        rules: &TopicRules<'_>,
        reads: &mut BTreeMap<Connector, Vec<String>>,
    ) -> Result<Translated, Cause> {
        let spec = &self.connect.spec;
        if rules.replicates && sink.start_time.is_some() && !is_shipped(&spec.image) {
            return Err(Cause::new(
                Reason::NotSupportedByOperator,
                "startTime: with brokers that replicate, only rivven-worker starts at a time; set image to bundled",
            ));
        }
        for topic in sink.topics.iter().filter(|topic| !topic.contains('*')) {
            self.check_topic(id, topic, rules)?;
        }
        let read = reads
            .entry(id.clone())
            .or_insert(read_by(sink, self.matched));
        if self.scope.has_own_worker(spec) {
            return translate::sink_with_patterns(sink, &spec.image, self.secret(id)?);
        }
        if read.is_empty() {
            let message = format!("topics: no topic matches {}", sink.topics.join(", "));
            return Err(Cause::new(Reason::TopicMissing, message));
        }
        let cluster = self.connect.target();
        let caches = &self.scope.observer.caches;
        if !is_shipped(&spec.image)
            && let Some(why) = read
                .iter()
                .find_map(|it| packs::in_topic(caches, cluster, it))
        {
            return Err(checks::cannot_unpack(&why));
        }
        translate::sink(sink, &spec.image, read, self.secret(id)?)
    }
}
