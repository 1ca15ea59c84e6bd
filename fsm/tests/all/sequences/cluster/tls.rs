//! Certificates that are replaced or expire. A pod with an expired one stays ready, but answers nobody.

use super::state::{BROKERS, Cluster};
use crate::common::values::text;
use crate::sequences::world::Event;

/// The sources are no TLS, the operator's CA, a Secret and an issuer.
pub const SOURCES: u32 = 4;

pub const SWITCH: Event<Cluster> = (
    "the certificate comes from source {n}",
    Cluster::set_certificate,
);

pub const EXPIRY: Event<Cluster> = ("the served certificate expires", |w, _| {
    let served = w
        .process(0)
        .template
        .map_or(0, |it| it.owners.pod.certificate);
    w.obstacles.expired[served as usize] = served > 0;
    w.set_certificate(w.spec.pod.certificate);
});

impl Cluster {
    fn set_certificate(&mut self, source: u32) {
        self.spec.pod.certificate = source;
        self.requested().tls = source > 0;
        self.spec.candidate.certificate_problem =
            self.obstacles.have_expired(self.spec.pod).then(text);
    }

    /// Replaces an expired certificate by a new one, and takes back what several brokers cannot do.
    pub fn correct_certificate(&mut self) {
        let accepted = self
            .history
            .accepted
            .as_ref()
            .map_or(0, |it| it.pod.certificate);
        if self.is_clustered() && self.requested().tls != (accepted > 0) {
            self.set_certificate(accepted);
        }
        // Silent brokers do not say where their replicas are, so a spec with fewer brokers is refused.
        if self.obstacles.expired.contains(&true)
            && let Some(accepted) = &self.history.accepted
        {
            let requested = &mut self.spec.candidate.requested;
            requested.replicas = requested
                .replicas
                .max(accepted.candidate.requested.replicas);
        }
        if self.obstacles.have_expired(self.spec.pod) {
            self.set_certificate(SOURCES);
        }
    }

    pub fn serves_expired(&self, n: u32) -> bool {
        let template = self.process(n).template;
        self.runs(n) && template.is_some_and(|it| self.obstacles.have_expired(it.owners.pod))
    }

    pub fn observe_tls(&mut self) {
        let expired = (0..BROKERS)
            .filter(|n| self.serves_expired(*n))
            .filter_map(|n| self.pod(n));
        self.objects.security.tls.expired_pods = expired
            .filter(|it| it.is_up())
            .map(|it| it.uid.clone())
            .collect();
        self.objects.security.tls.next_pod_can_serve = self
            .desired_template
            .is_some_and(|it| !self.obstacles.have_expired(it.owners.pod));
    }
}
