//! Observes the certificates of a cluster, and whether its logins are in force.

use kube::ResourceExt;
use rivven_broker_client::access::Mode;
use rivven_fsm::cluster::{Certificate, OwnCa, Security, Tls};

use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::cluster::resolve::access::Access;
use crate::cluster::resolve::served::Served;
use crate::cluster::resolve::workload::BrokerPods;
use crate::observer::Observer;
use crate::shared::access::state;

pub(super) fn observe(
    observer: &Observer,
    pods: &BrokerPods<'_>,
    spec: &RivvenClusterSpec,
    served: Served,
    network: &Access,
    own_ca: Option<OwnCa>,
) -> Security {
    let (live, certificate) = (pods.live, pods.certificate(spec));
    let pod = live.first_pod.as_ref();
    let serves_tls = pod.is_some_and(|it| it.annotations().has(annotations::TLS_PROXY));
    let logins = state::remembered(observer, live.key.uid);
    let logins = logins.as_ref();
    let policy = logins.and_then(|it| Some(&it.confirmed.as_ref()?.policy));
    Security {
        certificate: (spec.tls.enabled || serves_tls).then(|| Certificate {
            awaited: certificate.awaited(),
            ends_soon: certificate.ends_soon,
        }),
        exposure: spec.exposure(),
        served: served.validity,
        tls: Tls {
            own_ca,
            ..served.facts
        },
        is_access_pending: network.is_pending || network.held.is_some(),
        logins_ended: network.confirmation(live),
        logins_ended_id: network.logins_ended.map(|it| it.to_string()),
        is_audited: policy.is_some_and(|it| it.mode == Mode::Audit),
        rule_audit: logins.and_then(|it| it.rule_audit()),
        access_problems: logins.map(|it| it.problems.clone()).unwrap_or_default(),
        lacks_access_file: logins.is_some_and(|it| it.lacks_file),
    }
}
