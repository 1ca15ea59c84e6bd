//! The server's side of SCRAM-SHA-256 and PLAIN.

use anyhow::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use rivven_broker_client::scram::{self, Key, Verifier};
use tokio::sync::Semaphore;

use super::policy::InForce;

/// As the operator makes them, so that a false salt looks real.
const SALT_BYTES: usize = 16;
const ROUNDS: u32 = 4096;
/// A connection keeps the first message until the second arrives.
const MAX_MESSAGE_BYTES: usize = 1024;

pub(super) fn of<'a>(in_force: &'a InForce, user: &str) -> &'a [Verifier] {
    in_force
        .policy
        .users
        .get(user)
        .map_or(&[], |user| &user.passwords)
}

/// An unknown user gets a stable false salt, so that the answer does not tell who exists.
fn salt_and_rounds(in_force: &InForce, user: &str) -> (Vec<u8>, u32) {
    let false_salt = scram::hmac(&in_force.key, format!("salt {user}").as_bytes());
    match of(in_force, user) {
        [password, ..] => (password.salt.clone(), password.rounds),
        [] => (false_salt[..SALT_BYTES].to_vec(), ROUNDS),
    }
}

/// Hashes one password at a time, and not on the thread that serves all connections.
pub(super) async fn salted(in_force: &InForce, user: &str, password: &str) -> Result<Key> {
    static HASHING: Semaphore = Semaphore::const_new(1);
    let ((salt, rounds), password) = (salt_and_rounds(in_force, user), password.to_owned());
    let turn = HASHING.acquire().await?;
    let hash = move || {
        let _turn = turn;
        scram::salted_password(&password, &salt, rounds)
    };
    Ok(tokio::task::spawn_blocking(hash).await?)
}

/// The user and the password in a message of SASL PLAIN (RFC 4616).
pub(super) fn parse_plain(message: &[u8]) -> Option<(&str, &str)> {
    let (acting_as, rest) = str::from_utf8(message).ok()?.split_once('\0')?;
    rest.split_once('\0')
        .filter(|(user, _)| acting_as.is_empty() || acting_as == *user)
}

/// A SCRAM login between its two steps.
pub(super) struct Exchange {
    pub(super) user: String,
    pub(super) challenge: String,
    first: String,
    without_proof: String,
}

impl Exchange {
    pub(super) fn start(in_force: &InForce, message: &[u8], random: [u8; 24]) -> Option<Self> {
        let (header, first) = str::from_utf8(message).ok()?.split_at_checked(3)?;
        if !matches!(header, "n,," | "y,,") || message.len() > MAX_MESSAGE_BYTES {
            return None;
        }
        let mut parts = first.split(',');
        let user = parts.next()?.strip_prefix("n=")?;
        let user = user.replace("=2C", ",").replace("=3D", "=");
        let nonce = parts.next()?.strip_prefix("r=")?.to_owned() + &BASE64.encode(random);
        let (salt, rounds) = salt_and_rounds(in_force, &user);
        Some(Self {
            user,
            challenge: format!("r={nonce},s={},i={rounds}", BASE64.encode(salt)),
            first: first.to_owned(),
            without_proof: format!("c={},r={nonce}", BASE64.encode(header)),
        })
    }

    /// Returns the password that the client has proved, and the server's last message.
    pub(super) fn finish(&self, in_force: &InForce, message: &[u8]) -> Option<(Verifier, String)> {
        let proof = message
            .strip_prefix(self.without_proof.as_bytes())?
            .strip_prefix(b",p=")?;
        let proof = BASE64.decode(proof).ok()?.try_into().ok()?;
        let signed = format!("{},{},{}", self.first, self.challenge, self.without_proof);
        of(in_force, &self.user).iter().find_map(|password| {
            let signature = BASE64.encode(password.verify(&signed, &proof)?);
            Some((password.clone(), format!("v={signature}")))
        })
    }
}
