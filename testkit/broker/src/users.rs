//! SCRAM-SHA-256 logins. The users file that Rivven documents is read once, at the start.
//!
//! Rivven's documentation shows only the prefix of a hash. The rest is this broker's own format: rounds,
//! salt and the two keys. Roles are ignored: every logged-in user may do everything.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use hmac::{Hmac, Mac};
use rivven_protocol::Response;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::Config;

/// How many failed logins lock a user out, and for how long, as in the released source.
const FAILURES: usize = 5;
const LOCKED_OUT_FOR: Duration = Duration::from_mins(5);
const PREFIX: &str = "$scram-sha-256$";

/// The login state of a connection.
#[derive(Default)]
pub(crate) enum Visitor {
    #[default]
    Stranger,
    /// The client was sent a SCRAM challenge.
    Asked {
        name: String,
        nonce: String,
        said: String,
    },
    User,
}

#[derive(Deserialize)]
struct File {
    users: BTreeMap<String, Entry>,
}

#[derive(Deserialize)]
struct Entry {
    password_hash: String,
}

/// The SCRAM credentials of a user.
struct Known {
    rounds: u32,
    salt: String,
    stored: Vec<u8>,
    server: Vec<u8>,
}

/// The users, and their failed logins.
#[derive(Default)]
pub(crate) struct Users {
    known: BTreeMap<String, Known>,
    failures: Mutex<BTreeMap<String, Vec<Instant>>>,
}

fn hmac(key: &[u8], message: &[u8]) -> Vec<u8> {
    // HMAC accepts a key of any length.
    let keyed = Hmac::<Sha256>::new_from_slice(key).map(|mac| mac.chain_update(message));
    keyed
        .map(|mac| mac.finalize().into_bytes().to_vec())
        .unwrap_or_default()
}

/// The hash of a password, as stored in the users file.
pub fn password_hash(password: &str, rounds: u32) -> String {
    let (salt, mut key) = (Sha256::digest(password), [0; 32]);
    pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), &salt, rounds, &mut key);
    let (stored, server) = (
        Sha256::digest(hmac(&key, b"Client Key")),
        hmac(&key, b"Server Key"),
    );
    format!(
        "{PREFIX}{rounds}${}${}${}",
        BASE64.encode(salt),
        BASE64.encode(stored),
        BASE64.encode(server)
    )
}

impl Users {
    /// Reads the users file, if one is configured.
    pub(crate) fn read(config: &Config) -> anyhow::Result<Self> {
        let Some(path) = &config.users_file else {
            return Ok(Self::default());
        };
        let text = std::fs::read_to_string(path).with_context(|| format!("{}", path.display()))?;
        let file: File = serde_saphyr::from_str(&text)?;
        let known = |(name, entry): (String, Entry)| {
            let parts: Vec<&str> = entry
                .password_hash
                .strip_prefix(PREFIX)
                .unwrap_or_default()
                .split('$')
                .collect();
            ensure!(
                parts.len() == 4,
                "the hash of {name} is none of this broker"
            );
            let (stored, server) = (BASE64.decode(parts[2])?, BASE64.decode(parts[3])?);
            Ok((
                name,
                Known {
                    rounds: parts[0].parse()?,
                    salt: parts[1].to_owned(),
                    stored,
                    server,
                },
            ))
        };
        Ok(Self {
            known: file
                .users
                .into_iter()
                .map(known)
                .collect::<anyhow::Result<_>>()?,
            ..Self::default()
        })
    }

    /// Sends a SCRAM challenge. Unknown users get one too, so that user names are not revealed.
    pub(crate) fn challenge(
        &self,
        visitor: &mut Visitor,
        first: &[u8],
    ) -> Result<Response, String> {
        let failed = || "SCRAM_FAILED: Invalid credentials".to_owned();
        let bare = std::str::from_utf8(first)
            .ok()
            .and_then(|first| first.strip_prefix("n,,"))
            .ok_or_else(failed)?;
        let value = |key| bare.split(',').find_map(|part| part.strip_prefix(key));
        let (name, nonce) = value("n=").zip(value("r=")).ok_or_else(failed)?;
        let name = name.replace("=2C", ",").replace("=3D", "=");
        if self.failures(&name) >= FAILURES {
            return Err("SCRAM_FAILED: Too many failures, locked out".to_owned());
        }
        let mut random = [0; 18];
        getrandom::fill(&mut random).map_err(|error| error.to_string())?;
        let nonce = format!("{nonce}{}", BASE64.encode(random));
        let known = self
            .known
            .get(&name)
            .map(|known| (known.salt.clone(), known.rounds));
        let (salt, rounds) = known.unwrap_or_else(|| (BASE64.encode(Sha256::digest(&name)), 4096));
        let challenge = format!("r={nonce},s={salt},i={rounds}");
        let said = format!("{bare},{challenge},c=biws,r={nonce}");
        *visitor = Visitor::Asked { name, nonce, said };
        Ok(Response::ScramServerFirst {
            message: challenge.into(),
        })
    }

    /// Verifies the client's proof, and logs the client in if it is valid.
    pub(crate) fn check(&self, visitor: &mut Visitor, last: &[u8]) -> Response {
        let answer = |message: String, session: Option<&str>| Response::ScramServerFinal {
            message: message.into(),
            session_id: session.map(str::to_owned),
            expires_in: session.map(|_| 3600),
        };
        let Visitor::Asked { name, nonce, said } = std::mem::take(visitor) else {
            return Response::Error {
                message: "SCRAM_FAILED: Invalid state - send client-first first".to_owned(),
            };
        };
        let proof = std::str::from_utf8(last)
            .ok()
            .and_then(|last| last.strip_prefix(&format!("c=biws,r={nonce},p=")));
        let proof = proof
            .and_then(|proof| BASE64.decode(proof).ok())
            .unwrap_or_default();
        let proves = |known: &&Known| {
            let signature = hmac(&known.stored, said.as_bytes());
            let key: Vec<u8> = proof
                .iter()
                .zip(&signature)
                .map(|(proof, signature)| proof ^ signature)
                .collect();
            Sha256::digest(key).as_slice() == known.stored
        };
        if let Some(known) = self.known.get(&name).filter(proves) {
            self.failures
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&name);
            *visitor = Visitor::User;
            return answer(
                format!("v={}", BASE64.encode(hmac(&known.server, said.as_bytes()))),
                Some("session"),
            );
        }
        self.failures
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(name)
            .or_default()
            .push(Instant::now());
        answer("e=Authentication failed".to_owned(), None)
    }

    fn failures(&self, name: &str) -> usize {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(failures) = failures.get_mut(name) else {
            return 0;
        };
        failures.retain(|at| at.elapsed() < LOCKED_OUT_FOR);
        failures.len()
    }
}
