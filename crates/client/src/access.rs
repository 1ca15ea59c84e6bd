//! The access policy that the operator writes and the proxy enforces.
//!
//! ```json
//! {
//!   "mode": "Enforce", "rules": true, "certificates": false, "key": "A-STABLE-RANDOM-SECRET",
//!   "users": {
//!     "analytics": {
//!       "passwords": ["$scram-sha-256$4096$SALT$STORED_KEY$SERVER_KEY"],
//!       "admin": false, "topics": {"events-*": ["Read"]}, "groups": {"analytics": ["Read"]}
//!     }
//!   },
//!   "topics": {"orders": {"analytics": ["Read"], "*": ["Describe"]}}
//! }
//! ```
//!
//! If the policy's field `rules` is true, users have only the permissions that the policy grants. There are no deny
//! rules, and the user `*` means every logged-in user. If `rules` is false, every user may do everything.
//!
//! To audit only the rules, set `"mode": "Enforce"`, `"rules": false` and `"auditRules": true`. The proxy then refuses
//! clients without a login, and treats the requests of logged-in users as in audit mode. With any other `mode` or
//! `rules`, `auditRules` has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

pub use rivven_contract::access::{Direction, LimitedLogins, Mode, Refusal, Status, Usage};
use rivven_contract::canary;
use rivven_contract::pattern::matches;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::scram::Verifier;

/// The principal that stands for every client that has logged in.
pub const EVERYBODY: &str = "*";
/// The login of a restore has this word before its colon.
pub const RESTORE: &str = "restore";

/// A right on a topic or a consumer group. Every right includes `Describe`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Right {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
}

impl Right {
    /// Every right.
    pub const ALL: &[Self] = &[
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
    ];

    fn is_in(self, rights: &BTreeSet<Self>) -> bool {
        rights.contains(&self) || self == Self::Describe && !rights.is_empty()
    }
}

/// Rights by name pattern, or by principal.
pub type Grants = BTreeMap<String, BTreeSet<Right>>;

/// The logins and rules of one cluster. Rules only allow.
///
/// A running proxy can be older than the operator and ignores unknown fields, so a new field must
/// never take a right away.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// Whether violations are refused or only reported.
    pub mode: Mode,
    /// Without this, every client that has logged in may do everything.
    pub rules: bool,
    /// The common name of a client certificate counts as a login.
    pub certificates: bool,
    /// A stable secret for values that clients must not predict.
    pub key: String,
    /// The users by login. The names of the operator's own logins contain a colon.
    pub users: BTreeMap<String, User>,
    /// For each topic, the rights of logins and of [`EVERYBODY`].
    pub topics: BTreeMap<String, Grants>,
    /// Without `rules`, what they would refuse is reported. An older proxy ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub audit_rules: bool,
    /// The quota that all logins of a guest namespace share.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub namespaces: BTreeMap<String, Quota>,
    /// What each guest namespace may store. It is not a part of `namespaces`, because the proxy of 0.2.0 rejects the
    /// whole policy for an unknown key there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub guests: BTreeMap<String, Guest>,
}

/// The topics of a guest namespace, and their limits.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Guest {
    /// The patterns of the names that the namespace is given.
    pub names: Vec<String>,
    /// `None`: the proxy's default.
    pub partitions: Option<u64>,
    pub storage_bytes: Option<u64>,
}

/// The bytes a second in each direction that has a limit.
pub type Quota = BTreeMap<Direction, NonZeroU64>;

/// A login, and the rights that it has besides [`Policy::topics`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct User {
    /// The valid passwords. They share salt and rounds, because SCRAM sends those before the proof.
    pub passwords: Vec<Verifier>,
    /// The user may do everything.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub admin: bool,
    /// Rights by topic pattern.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: Grants,
    /// Rights by consumer group pattern.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: Grants,
    /// The login's own quota.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub quota: Quota,
    /// The guest namespace whose limits the login shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

impl Policy {
    /// The guest for which a topic counts: the one with the longest pattern that matches. The operator's canary
    /// counts for nobody, because it must stay writable.
    pub fn guest_of(&self, topic: &str) -> Option<(&String, &Guest)> {
        let longest_match = |guest: &Guest| {
            let matching = guest.names.iter().filter(|it| matches(it, topic));
            matching.map(String::len).max()
        };
        let candidates = self.guests.iter();
        let candidates = candidates.filter_map(|it| Some((longest_match(it.1)?, it)));
        let (_, guest) = candidates.max_by_key(|(length, _)| *length)?;
        (!canary::is_reserved(topic)).then_some(guest)
    }

    /// Whether the login may do everything.
    pub fn is_admin(&self, login: &str) -> bool {
        !self.rules || self.users.get(login).is_some_and(|user| user.admin)
    }

    /// Whether the login has the right on the topic.
    pub fn allows_topic(&self, login: &str, right: Right, topic: &str) -> bool {
        let by_topic = |principals| is_granted_to(principals, login, right);
        let by_user = |user: &User| is_granted_on(&user.topics, topic, right);
        self.is_admin(login)
            || self.topics.get(topic).is_some_and(by_topic)
            || self.users.get(login).is_some_and(by_user)
    }

    /// Whether the login has the right on at least one topic.
    pub fn allows_some_topic(&self, login: &str, right: Right) -> bool {
        let by_topic = |principals| is_granted_to(principals, login, right);
        let by_user = |user: &User| user.topics.values().any(|rights| right.is_in(rights));
        self.is_admin(login)
            || self.users.get(login).is_some_and(by_user)
            || self.topics.values().any(by_topic)
    }

    /// Whether the login has the right on the consumer group.
    pub fn allows_group(&self, login: &str, right: Right, group: &str) -> bool {
        let by_user = |user: &User| is_granted_on(&user.groups, group, right);
        self.is_admin(login) || self.users.get(login).is_some_and(by_user)
    }
}

fn is_granted_to(principals: &Grants, login: &str, right: Right) -> bool {
    let mut granted = [login, EVERYBODY]
        .into_iter()
        .filter_map(|name| principals.get(name));
    granted.any(|rights| right.is_in(rights))
}

fn is_granted_on(patterns: &Grants, name: &str, right: Right) -> bool {
    let mut patterns = patterns.iter();
    patterns.any(|(pattern, rights)| right.is_in(rights) && matches(pattern, name))
}

/// Identifies the content of a policy file.
pub fn hash(file: &[u8]) -> String {
    format!("{:.32x}", Sha256::digest(file))
}
