//! Whether the certificate of brokers or workers can be used, and for how much longer.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};

use crate::status::{Cause, Reason};

/// An expiry within this time is reported.
const WARNING: TimeDelta = TimeDelta::days(14);

/// The observed state of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Validity {
    /// The name of the certificate's Secret.
    pub secret: String,
    /// The Secret is gone. Running pods still have its content, and new ones cannot start.
    pub deleted: bool,
    /// Why the certificate cannot be used, apart from its dates.
    pub problem: Option<String>,
    /// An issuer renews the certificate, so an upcoming expiry is normal.
    pub is_issued: bool,
    pub begins: Option<DateTime<Utc>>,
    pub expires: Option<DateTime<Utc>>,
    /// The earliest expiry of the CAs in its chain.
    pub ca_expires: Option<DateTime<Utc>>,
    /// The expiry of the CA that signs the certificates of clients.
    pub client_ca_expires: Option<DateTime<Utc>>,
}

impl Validity {
    /// Returns true if no peer accepts the certificate any more. Some peers ignore the dates of a CA.
    pub(crate) fn has_expired(&self, now: DateTime<Utc>) -> bool {
        self.expires.is_some_and(|expires| expires < now)
    }

    /// Returns the certificate's most urgent problem.
    pub(crate) fn cause(&self, now: DateTime<Utc>) -> Option<Cause> {
        let secret = &self.secret;
        let dates = [
            (self.expires, format!("the certificate in Secret {secret}")),
            (self.ca_expires, format!("the CA in Secret {secret}")),
            (
                self.client_ca_expires,
                "the CA in the Secret tls.clientCaSecretName".to_owned(),
            ),
        ];
        let first_before = |dates: &[(Option<DateTime<Utc>>, String)], time, verb: &str| {
            dates.iter().find_map(|(expires, what)| {
                let at = expires.filter(|expires| *expires < time)?;
                let at = at.format("%Y-%m-%d %H:%M UTC");
                Some(format!("{what} {verb} at {at}; renew it"))
            })
        };
        if let Some(message) = first_before(&dates, now, "expired").or(self.problem.clone()) {
            return Some(Cause::new(Reason::CertificateInvalid, message));
        }
        if self.deleted {
            let message =
                format!("Secret {secret} does not exist, so no new pod can start; create it again");
            return Some(Cause::new(Reason::PrerequisiteMissing, message));
        }
        let watched = &dates[usize::from(self.is_renewed_on_time(now))..];
        first_before(watched, now + WARNING, "expires")
            .map(|message| Cause::new(Reason::CertificateEnding, message))
    }

    /// cert-manager renews a certificate when a third of its lifetime is left. Half of that third is its allowance.
    fn is_renewed_on_time(&self, now: DateTime<Utc>) -> bool {
        let is_overdue = |(begins, expires): (DateTime<Utc>, DateTime<Utc>)| {
            expires - now < (expires - begins) / 6
        };
        self.is_issued && !self.begins.zip(self.expires).is_some_and(is_overdue)
    }

    /// No watch reports an expiry, so a near one needs a reconcile. The periodic resync catches a later one.
    pub(crate) fn requeue_after(&self, now: DateTime<Utc>) -> Option<Duration> {
        let remaining = self.expires? - now;
        let wait = (remaining + TimeDelta::seconds(1)).to_std().ok();
        wait.filter(|_| remaining < TimeDelta::minutes(5))
    }
}
