//! Renders and compares the revisions of a cluster for [`rivven_fsm::change`].

use chrono::{DateTime, Utc};
use rivven_fsm::change::{Logins, Network, Part, Proposal, Revision as _, Workload};
use rivven_fsm::status::{Cause, Reason};
use rivven_fsm::{cluster as fsm, facts};
use serde_json::json;

use super::admission;
use super::certificate::{Checker, Unusable, Verdict};
use super::parts;
use super::resize::without_sizes;
use super::restart::restarted_at;
use crate::annotations::{self, Annotations};
use crate::api::reach::Reach;
use crate::api::{AuthMechanism, RivvenClusterSpec, TlsSpec};
use crate::cluster::observe::brokers::BrokerReports;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::observe::own_ca::LiveCa;
use crate::cluster::observe::references::References;
use crate::cluster::render;
use crate::cluster::revision::Revision;
use crate::k8s::pod_spec::Template;
use crate::k8s::{compare, stateful_set};
use crate::observer::Known;
use crate::shared::pod_check::fields_that_change;

/// Everything that the pod of a revision, and its admission, depend on.
pub(crate) struct BrokerPods<'a> {
    pub known: Known<'a>,
    pub live: &'a LiveCluster<'a>,
    pub reports: &'a BrokerReports,
    pub now: DateTime<Utc>,
    references: &'a References<'a>,
    /// Without the spec, its certificate and `restarted_at`.
    base: render::Input<'a>,
    restarted_at: Option<String>,
    /// The requested spec's comes first.
    certificates: Vec<(&'a TlsSpec, Verdict)>,
}

impl<'a> BrokerPods<'a> {
    pub(crate) fn new(
        known: Known<'a>,
        live: &'a LiveCluster<'a>,
        reports: &'a BrokerReports,
        references: &'a References<'a>,
        own_ca: Option<&LiveCa>,
        now: DateTime<Utc>,
    ) -> Self {
        let key = live.key;
        let domain = &known.settings.domain;
        let base = render::Input {
            name: key.name,
            namespace: key.namespace,
            uid: key.uid,
            spec: &live.requested.spec,
            has_new_defaults: live.has_new_defaults,
            capabilities: live.running().capabilities(),
            domain,
            restarted_at: None,
            certificate: None,
            rules: &references.hashes,
        };
        let own_ca = own_ca.map(|it| it.compare(known.memory, live, &base).facts);
        let checker = Checker {
            live,
            domain,
            own_ca: own_ca.as_ref(),
            has_pods: reports.brokers.iter().any(|it| it.pod.is_some()),
            now,
        };
        let mut certificates: Vec<(&TlsSpec, _)> = Vec::new();
        for revision in live.revisions() {
            let spec = &revision.spec;
            if certificates.iter().all(|(tls, _)| **tls != spec.tls) {
                certificates.push((
                    &spec.tls,
                    checker.verdict(revision, references.certificate(spec)),
                ));
            }
        }
        Self {
            known,
            live,
            reports,
            now,
            references,
            base,
            restarted_at: restarted_at(known.caches, live, reports),
            certificates,
        }
    }

    /// From now on, renders the request for a restart that the live template has.
    pub(crate) fn hold_restart(&mut self) {
        if let Some(set) = self.live.own_set() {
            self.restarted_at = stateful_set::pod_annotations(set)
                .load(annotations::RESTARTED_AT)
                .cloned();
        }
    }

    pub(crate) fn certificate(&self, spec: &RivvenClusterSpec) -> &Verdict {
        let found = self.certificates.iter().find(|(tls, _)| **tls == spec.tls);
        &found.unwrap_or(&self.certificates[0]).1
    }

    pub(crate) fn input<'b>(&'b self, revision: &'b Revision) -> render::Input<'b> {
        let certificate = self.certificate(&revision.spec).material.as_ref();
        revision.input(&render::Input {
            certificate,
            restarted_at: self.restarted_at.as_deref(),
            ..self.base
        })
    }

    /// If the version is refused, the rest of the spec is judged with the version that runs. Otherwise each setting
    /// that the wrong version cannot carry out would be refused too, and hold back the whole spec.
    fn candidate(&self, proposal: &Proposal<'_, Revision>) -> fsm::admission::Candidate {
        let as_written = self.candidate_as_written(proposal);
        let is_refused = fsm::admission::is_version_refused(&as_written);
        let Some(running) = proposal.running.filter(|_| is_refused) else {
            return as_written;
        };
        let mut requested = proposal.requested.clone();
        requested.spec.version.clone_from(&running.spec.version);
        requested.spec.image.clone_from(&running.spec.image);
        let mut candidate = self.candidate_as_written(&Proposal {
            requested: &requested,
            ..*proposal
        });
        candidate.requested.version = as_written.requested.version;
        candidate.accepted = as_written.accepted;
        candidate.forced_version = as_written.forced_version;
        candidate.not_allowed = as_written.not_allowed;
        candidate
    }

    fn candidate_as_written(&self, proposal: &Proposal<'_, Revision>) -> fsm::admission::Candidate {
        let spec = &*self.live.requested.spec;
        let mut candidate = admission::candidate(self.known, self.live, self.reports, proposal);
        let mut missing = None;
        match &self.certificate(spec).unusable {
            Some(Unusable::Invalid(why)) if candidate.requested.problems.contains(why) => {}
            Some(Unusable::Invalid(why)) => candidate.certificate_problem = Some(why.clone()),
            Some(Unusable::NotTrusted(why)) => candidate.certificate_divides = Some(why.clone()),
            Some(Unusable::Missing(secret)) => missing = Some(secret.clone()),
            Some(Unusable::NotIssued(_)) | None => {}
        }
        candidate.prerequisites = self.references.prerequisites(spec, missing);
        candidate
            .restarting_if_never_formed(&self.reports.brokers, self.live.has_history)
            .without_volumes(self.live.may_correct_storage)
    }

    /// A running cluster keeps its spec, and so stays Ready, until the operator has issued its first certificate.
    fn awaited_certificate(&self, proposal: &Proposal<'_, Revision>) -> Option<Cause> {
        let spec = &self.live.cluster.spec;
        let is_switch = spec.tls.uses_own_ca() && !proposal.running?.spec.tls.uses_own_ca();
        match &self.certificate(spec).unusable {
            Some(Unusable::NotIssued(why)) if is_switch => {
                Some(Cause::new(Reason::CertificateNotIssued, why))
            }
            _ => None,
        }
    }
}

impl Workload for BrokerPods<'_> {
    type Revision = Revision;
    type Template = Template;

    fn template(&self, revision: &Revision) -> Template {
        revision.pod(&self.input(revision))
    }

    fn hash(&self, revision: &Revision) -> String {
        compare::hash(&json!(self.template(revision)))
    }

    fn restarts(&self, accepted: &Revision, next: &Revision) -> bool {
        let mut before = self.template(accepted);
        let after = if next.has_same_spec(accepted) {
            before.clone()
        } else {
            self.template(next)
        };
        // The running pods have the inputs of their own time, such as an earlier certificate.
        if let (Some(set), Some(annotations)) =
            (self.live.own_set(), &mut before.metadata.annotations)
        {
            let live = stateful_set::pod_annotations(set);
            for key in render::NOTES {
                annotations.remove(key);
                annotations.extend(live.get(key).map(|it| (key.to_owned(), it.to_owned())));
            }
        }
        after != before && without_sizes(after.into()) != without_sizes(before.into())
    }

    fn changed_fields(&self, before: &Revision, after: &Revision) -> Vec<String> {
        fields_that_change(&before.spec, &after.spec, |spec| {
            self.template(&Revision {
                spec: spec.clone(),
                ..after.clone()
            })
        })
    }

    fn admit(&self, proposal: &Proposal<'_, Revision>) -> facts::Admission {
        fsm::admission::admit(&self.candidate(proposal))
            .after_pod_check(self.awaited_certificate(proposal).as_ref())
    }

    fn network(&self, revision: &Revision) -> Network {
        Reach::of(&revision.spec).network()
    }

    fn logins(&self, revision: &Revision) -> Option<Logins> {
        let auth = &revision.spec.auth;
        let logins = Logins {
            by_certificate: auth.mechanism == Some(AuthMechanism::Mtls),
            has_rules: auth.has_rules(),
            is_audited: auth.is_audited(),
        };
        auth.needs_logins().then_some(logins)
    }

    fn checks_clients_alike(&self, one: &Revision, other: &Revision) -> bool {
        one.spec.tls == other.spec.tls && one.spec.auth == other.spec.auth
    }

    fn set_part(&self, target: &mut Revision, newer: &Revision, part: Part) {
        parts::copy(&mut target.spec, &newer.spec, part);
    }

    fn set_network(&self, target: &mut Revision, newer: &Revision, network: Network) {
        Reach::narrow(&mut target.spec, &newer.spec.network_policy, network);
    }

    fn set_logins(&self, target: &mut Revision, newer: &Revision, logins: Logins) {
        let before = std::mem::replace(&mut target.spec.auth, newer.spec.auth.clone());
        let auth = &mut target.spec.auth;
        // Rules that stay keep their mode, so that they are neither relaxed nor enforced unasked.
        let keeps_rules = before.has_rules() && !before.is_audited() && !auth.enforces_rules();
        auth.rbac.enabled = logins.has_rules.then_some(true);
        if keeps_rules || auth.is_audited() != logins.is_audited {
            auth.mode = before.mode;
        }
    }

    fn set_retention(&self, target: &mut Revision, newer: &Revision) {
        let spec = &mut target.spec;
        spec.storage.clone_from(&newer.spec.storage);
        spec.config.log_retention_hours = newer.spec.config.log_retention_hours;
        spec.config.log_retention_bytes = newer.spec.config.log_retention_bytes;
    }
}
