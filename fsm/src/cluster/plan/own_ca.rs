//! Creates and renews the operator's CA, and the brokers' certificate.
//!
//! | Age of a CA | What happens |
//! |---|---|
//! | 8 years | its successor is created, and published beside it |
//! | 9 years | the successor signs the certificate |
//! | 10 years | it expires, and is no longer published |

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};

use crate::cluster::observation::{Ca, Issued, OwnCa, OwnSecret};
use crate::cluster::step::Step;
use crate::facts::Presence;
use crate::status::{ConditionType, Finding, Reason};

/// How long a CA is valid.
pub const CA_LIFETIME: TimeDelta = TimeDelta::days(3653);
/// How long a certificate is valid.
pub const CERTIFICATE_LIFETIME: TimeDelta = TimeDelta::days(365);
/// A CA gets its successor this long before it expires.
const CA_RENEWAL: TimeDelta = TimeDelta::days(730);
/// A certificate is renewed this long before it expires.
const CERTIFICATE_RENEWAL: TimeDelta = TimeDelta::days(122);

/// Returns the next steps. Each leaves a state from which a new process continues.
pub fn steps(own: &OwnCa, now: DateTime<Utc>) -> Vec<Step> {
    if secrets(own).any(|it| unwritable(it).is_some()) {
        return Vec::new();
    }
    // This precedes the adoption. Afterwards, a missing record would count as the confirmation of a loss.
    if let (None, Some(restored)) = (&own.recorded, &own.certificate)
        && own.certificate_secret.is_restored
    {
        let id = restored.issuer.clone();
        return vec![Step::RecordCa { id }];
    }
    let updates: Vec<_> = secrets(own)
        .filter(|it| it.presence == Presence::Drifted)
        .map(|it| Step::UpdateSecret {
            name: it.name.clone(),
        })
        .collect();
    if !updates.is_empty() || is_lost(own) {
        return updates;
    }
    let has_lasting_ca = own.cas.iter().any(|it| now < it.expires - CA_RENEWAL);
    let Some(signer) = signer(own, now).filter(|_| has_lasting_ca) else {
        return vec![Step::CreateCa];
    };
    let mut successors = valid_cas(own, now).skip(1);
    if let Some(ca) =
        successors.find(|it| it.published_at.is_none() && own.published.contains(&it.id))
    {
        return vec![Step::RecordCaPublication { id: ca.id.clone() }];
    }
    let mut steps = Vec::new();
    if own.recorded.as_ref() != Some(&signer.id) {
        let id = signer.id.clone();
        steps.push(Step::RecordCa { id });
    }
    let trusted: BTreeSet<_> = valid_cas(own, now).map(|it| it.id.clone()).collect();
    let is_current = |it: &Issued| {
        it.issuer == signer.id
            && it.trusted == trusted
            && it.has_names
            && (it.begins..it.expires - CERTIFICATE_RENEWAL).contains(&now)
    };
    if !own.certificate.as_ref().is_some_and(is_current) {
        let issuer = signer.id.clone();
        steps.push(Step::IssueCertificate { issuer, trusted });
    }
    steps
}

/// Whether it is known that no new pod could start with the certificate.
pub fn lacks_certificate(own: &OwnCa, now: DateTime<Utc>) -> bool {
    let is_valid = |it: &Issued| (it.begins..it.expires).contains(&now);
    !matches!(own.certificate_secret.presence, Presence::Unknown { .. })
        && !own.certificate.as_ref().is_some_and(is_valid)
}

/// Returns why no certificate can be issued.
pub fn obstacle(own: &OwnCa) -> Option<Finding> {
    if let Some(finding) = secrets(own).find_map(unwritable) {
        return Some(finding.in_condition(ConditionType::CertificateValid));
    }
    let seen = format!(
        "the cluster's CA is no longer in Secret {}, so no certificate can be issued",
        own.ca_secret.name
    );
    Finding::warning(Reason::CaLost, is_lost(own).then_some(seen)).map(Finding::ending_in_outage)
}

fn secrets(own: &OwnCa) -> impl Iterator<Item = &OwnSecret> {
    [&own.ca_secret, &own.certificate_secret].into_iter()
}

fn unwritable(secret: &OwnSecret) -> Option<Finding> {
    let (reason, why) = match &secret.presence {
        Presence::Foreign { owner } => (
            Reason::NameCollision,
            format!("belongs to {owner}; remove it, or name a certificate in tls.certSecretName"),
        ),
        Presence::Unknown { why } => (Reason::Unreadable, format!("cannot be read: {why}")),
        Presence::Deleting => (Reason::WaitingForDeletion, "is being deleted".to_owned()),
        _ => return None,
    };
    let seen = format!(
        "no certificate can be issued, because Secret {} {why}",
        secret.name
    );
    Some(Finding::new(reason, seen))
}

/// A new CA would lock out every client that has a copy of the recorded one.
fn is_lost(own: &OwnCa) -> bool {
    let exists = |id: &String| own.cas.iter().any(|it| it.id == *id);
    own.recorded.as_ref().is_some_and(|id| !exists(id))
}

fn valid_cas(own: &OwnCa, now: DateTime<Utc>) -> impl Iterator<Item = &Ca> {
    own.cas.iter().filter(move |it| now < it.expires)
}

/// A successor takes over halfway between its publication and the expiry of the CA before it. So even
/// after a late start, clients have time to get it, and brokers have time to load what it signs.
fn signer(own: &OwnCa, now: DateTime<Utc>) -> Option<&Ca> {
    valid_cas(own, now).reduce(|current, successor| match successor.published_at {
        Some(published) if now - published >= current.expires - now => successor,
        _ => current,
    })
}
