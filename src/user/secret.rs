//! The Secret of a user. It has the whole state of a rotation, so that each step is one write.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_broker_client::scram::Verifier;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::annotations::{self, Annotations};
use crate::api::InheritedMetadata;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::ownership::has_label;
use crate::k8s::secret::{Texts, opaque};
use crate::names;
use crate::shared::access::logins::{ROUNDS, salt};

const NEXT_KEY: &str = "next-password";
const STATE_KEY: &str = "rotation.json";

#[derive(Clone)]
pub(super) struct Password {
    pub text: String,
    hash: Verifier,
}

impl Password {
    pub(super) fn new(text: &str, uid: &str) -> Self {
        let text = trimmed(text).to_owned();
        let hash = Verifier::new(&text, &salt(uid), ROUNDS);
        Self { text, hash }
    }
}

/// `echo` and editors add a line break that nobody means as a part of the password.
pub(super) fn trimmed(password: &str) -> &str {
    password.trim_end_matches(['\r', '\n'])
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Previous {
    pub hash: Verifier,
    pub replaced_at: DateTime<Utc>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// The hash of the password that the operator wrote, to notice an edit.
    current: Option<Verifier>,
    previous: Option<Previous>,
    request: Option<String>,
    #[serde(default, skip_serializing_if = "crate::api::common::is_false")]
    followed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revocation: Option<String>,
}

#[derive(Clone)]
pub(super) struct Passwords {
    pub current: Password,
    pub next: Option<Password>,
    pub previous: Option<Previous>,
    /// The value of the annotation `rivven.io/rotate` at the last rotation.
    pub request: Option<String>,
    /// The newest password is from `passwordSecretRef`.
    pub is_followed: bool,
    /// The value of the annotation `rivven.io/revoke` at the last revocation.
    pub revocation: Option<String>,
}

impl Passwords {
    /// Returns `None` without a password. An edited password counts as a rotation at `now`.
    pub(super) fn parse(data: &Texts, uid: &str, now: DateTime<Utc>) -> Option<Self> {
        let password = |key| {
            let text = data.get(key).filter(|text| !text.trim().is_empty());
            text.map(|text| Password::new(text, uid))
        };
        let state = data
            .get(STATE_KEY)
            .and_then(|text| serde_json::from_str(text).ok());
        let (state, current): (State, _) =
            (state.unwrap_or_default(), password(names::PASSWORD_KEY)?);
        let edited = state.current.filter(|hash| *hash != current.hash);
        let previous = edited.map(|hash| Previous {
            hash,
            replaced_at: now,
        });
        // A team can write its Secret, and must not choose how much work a login costs the proxy.
        let is_ours =
            |it: &Previous| (&it.hash.salt, it.hash.rounds) == (&current.hash.salt, ROUNDS);
        Some(Self {
            previous: previous.or(state.previous).filter(is_ours),
            next: password(NEXT_KEY),
            request: state.request,
            is_followed: state.followed,
            revocation: state.revocation,
            current,
        })
    }

    pub(super) fn promote(&mut self, now: DateTime<Utc>) {
        let next = self.next.take();
        // A followed password may have been changed back meanwhile.
        if let Some(next) = next.filter(|next| next.text != self.current.text) {
            let hash = std::mem::replace(&mut self.current, next).hash;
            self.previous = Some(Previous {
                hash,
                replaced_at: now,
            });
        }
    }

    /// Returns the passwords that the proxy must accept, the current one first.
    pub(super) fn hashes(&self) -> Vec<Verifier> {
        let next = self.next.as_ref().map(|it| &it.hash);
        let previous = self.previous.as_ref().map(|it| &it.hash);
        let all = [Some(&self.current.hash), next, previous];
        all.into_iter().flatten().cloned().collect()
    }

    /// Returns the Secret's content: these passwords, and how to connect.
    pub(super) fn data(&self, connection: &Texts) -> Texts {
        let state = State {
            current: Some(self.current.hash.clone()),
            previous: self.previous.clone(),
            request: self.request.clone(),
            followed: self.is_followed,
            revocation: self.revocation.clone(),
        };
        let mut data = connection.clone();
        data.insert(names::PASSWORD_KEY.to_owned(), self.current.text.clone());
        data.insert(STATE_KEY.to_owned(), json!(state).to_string());
        data.extend((self.next.clone()).map(|next| (NEXT_KEY.to_owned(), next.text)));
        data
    }
}

/// Returns true for a Secret that the operator wrote for this login, and that a restore has brought back
/// without its owner. One that still names a deleted user must not revive that user's password.
pub(super) fn is_restored(live: &ObjectMeta, data: &Texts, login: &str) -> bool {
    let (label, operator) = names::MANAGED_BY;
    live.owner_references.as_ref().is_none_or(Vec::is_empty)
        && has_label(live, label, operator)
        && data.contains_key(STATE_KEY)
        && data.get(names::USERNAME_KEY).is_some_and(|it| it == login)
}

/// Renders the Secret without its content.
pub(super) fn object(user: ObjectKey<'_>, inherited: &InheritedMetadata) -> Value {
    let owner = Owner::of("RivvenUser", user, inherited);
    let (label, operator) = names::MANAGED_BY;
    let labels = [(label.to_owned(), operator.to_owned())].into();
    let metadata = metadata::of(&owner, &names::user_secret(user.name), &labels);
    opaque(metadata)
}

/// Returns the labels and annotations that [`object`] was given for a live Secret.
pub(super) fn inherited(live: &Value) -> InheritedMetadata {
    let live = crate::k8s::object::metadata(live);
    let [labels, annotations] = [
        (&live.labels, annotations::LABELS),
        (&live.annotations, annotations::ANNOTATIONS),
    ]
    .map(|(entries, record)| {
        let keys = live.load(record).map_or("", String::as_str);
        let mut entries = entries.clone().unwrap_or_default();
        entries.retain(|key, _| keys.split(',').any(|it| it == key));
        entries
    });
    InheritedMetadata {
        labels,
        annotations,
    }
}
