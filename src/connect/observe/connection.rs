//! Observes what workers need from a cluster that is Ready: its topics, their login and their TLS.

use std::collections::BTreeSet;

use rivven_fsm::connect::Topics;
use rivven_fsm::facts::{Cluster, Prerequisite};

use super::scope::Scope;
use super::topics::list_topics;
use super::{login, worker_tls};
use crate::api::RivvenConnect;
use crate::connect::render::tls::WorkerTls;
use crate::k8s::error::ObserveError;
use crate::shared::brokers::Admin;

pub(super) struct Connection {
    pub admin: Admin,
    pub prerequisites: Vec<Prerequisite>,
    /// The error says why the topics or the login are unknown.
    pub usable: Result<Usable, String>,
}

pub(super) struct Usable {
    pub topics: BTreeSet<String>,
    pub access: login::Access,
    pub tls: Option<WorkerTls>,
    /// The brokers' CAs, if the workers need a copy.
    pub ca: Option<String>,
}

impl Connection {
    pub(super) async fn observe(
        scope: &Scope<'_>,
        connect: &RivvenConnect,
        cluster: &Cluster,
    ) -> Result<Self, ObserveError> {
        let admin = Admin::of(scope.observer, connect.target(), cluster).await;
        let topics = list_topics(scope.observer, connect, cluster, &admin).await;
        let mut prerequisites = Vec::new();
        let (tls, ca) = Box::pin(worker_tls::observe(scope, connect, &mut prerequisites)).await?;
        let access = Box::pin(login::observe(scope.observer, connect)).await;
        // Without the list, patterns cannot be expanded nor topics checked, so nothing changes.
        let usable = topics.and_then(|topics| {
            Ok(Usable {
                topics,
                access: access?,
                tls,
                ca,
            })
        });
        Ok(Self {
            admin,
            prerequisites,
            usable,
        })
    }

    /// Returns the state of the topics for a spec that is not rendered.
    pub(super) fn unlisted_topics(&self) -> Topics {
        match &self.usable {
            Ok(_) => Topics::NotAsked,
            Err(why) => Topics::Unknown { why: why.clone() },
        }
    }
}
