//! SCRAM-SHA-256 (RFC 5802, RFC 7677) as Rivven's clients use it: without channel binding and
//! without normalizing the password.

use std::fmt;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The accepted PBKDF2 iteration counts. With fewer, the password could be guessed from the
/// exchange (RFC 7677). The maximum takes half a second of CPU time.
pub const ROUNDS: RangeInclusive<u32> = 4_096..=2_000_000;
const PREFIX: &str = "$scram-sha-256$";

/// A key, proof or signature.
pub type Key = [u8; 32];

/// Derives the salted password. This is slow by design.
pub fn salted_password(password: &str, salt: &[u8], rounds: u32) -> Key {
    pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), salt, rounds)
}

/// HMAC-SHA-256.
pub fn hmac(key: &Key, message: &[u8]) -> Key {
    // HMAC pads its key to a block, and only that form cannot fail.
    let mut block = [0; 64];
    block[..key.len()].copy_from_slice(key);
    let mac = Hmac::<Sha256>::new(&block.into()).chain_update(message);
    mac.finalize().into_bytes().into()
}

fn xor(a: &Key, b: &Key) -> Key {
    std::array::from_fn(|index| a[index] ^ b[index])
}

/// What a server stores of a password. Its text is `$scram-sha-256$ROUNDS$SALT$STORED$SERVER`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Verifier {
    /// The PBKDF2 iteration count.
    pub rounds: u32,
    /// The PBKDF2 salt.
    pub salt: Vec<u8>,
    stored_key: Key,
    server_key: Key,
}

impl Verifier {
    /// Hashes a password.
    pub fn new(password: &str, salt: &[u8], rounds: u32) -> Self {
        let salted = salted_password(password, salt, rounds);
        Self {
            rounds,
            salt: salt.to_vec(),
            stored_key: Sha256::digest(hmac(&salted, b"Client Key")).into(),
            server_key: hmac(&salted, b"Server Key"),
        }
    }

    /// Whether this is the hash of the salted password.
    pub fn matches(&self, salted: &Key) -> bool {
        self.has_client_key(&hmac(salted, b"Client Key"))
    }

    /// Checks a client's proof, and returns the server's signature.
    pub fn verify(&self, auth_message: &str, proof: &Key) -> Option<Key> {
        let signature = hmac(&self.stored_key, auth_message.as_bytes());
        self.has_client_key(&xor(proof, &signature))
            .then(|| hmac(&self.server_key, auth_message.as_bytes()))
    }

    fn has_client_key(&self, key: &Key) -> bool {
        Key::from(Sha256::digest(key))
            .ct_eq(&self.stored_key)
            .into()
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier(…)")
    }
}

impl From<Verifier> for String {
    fn from(hash: Verifier) -> Self {
        let parts = [&hash.salt[..], &hash.stored_key, &hash.server_key];
        let parts = parts.map(|part| BASE64.encode(part)).join("$");
        format!("{PREFIX}{}${parts}", hash.rounds)
    }
}

impl TryFrom<String> for Verifier {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parse = || {
            let parts: Vec<&str> = text.strip_prefix(PREFIX)?.split('$').collect();
            let [rounds, salt, stored, server] = parts.try_into().ok()?;
            let key = |text| BASE64.decode(text).ok()?.try_into().ok();
            Some(Self {
                rounds: rounds.parse().ok().filter(|it| ROUNDS.contains(it))?,
                salt: BASE64.decode(salt).ok()?,
                stored_key: key(stored)?,
                server_key: key(server)?,
            })
        };
        parse().ok_or(
            "a password hash must be $scram-sha-256$ROUNDS$SALT$STORED_KEY$SERVER_KEY, with 4096 to 2000000 rounds",
        )
    }
}

/// A client's first step.
pub struct ClientFirst {
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Starts a login with a random nonce.
    pub fn new(username: &str) -> Result<Self> {
        let mut random = [0; 24];
        getrandom::fill(&mut random).map_err(|error| anyhow!("no random nonce: {error}"))?;
        Ok(Self::with_nonce(username, BASE64.encode(random)))
    }

    fn with_nonce(username: &str, nonce: String) -> Self {
        let username = username.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={username},r={nonce}");
        Self { bare, nonce }
    }

    /// The message to send.
    pub fn message(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Parses the server's answer.
    pub fn challenge(&self, answer: &[u8]) -> Result<Challenge> {
        let answer = String::from_utf8_lossy(answer);
        let value = |key: &str| answer.split(',').find_map(|part| part.strip_prefix(key));
        let (Some(nonce), Some(salt), Some(rounds)) = (
            value("r=").filter(|all| all.len() > self.nonce.len() && all.starts_with(&self.nonce)),
            value("s=").and_then(|salt| BASE64.decode(salt).ok()),
            value("i=").and_then(|rounds| rounds.parse().ok()),
        ) else {
            bail!("its challenge is invalid");
        };
        let (least, most) = ROUNDS.into_inner();
        ensure!(
            ROUNDS.contains(&rounds),
            "it asks for {rounds} rounds of key derivation, but only {least} to {most} are allowed"
        );
        let without_proof = format!("c=biws,r={nonce}");
        Ok(Challenge {
            salt,
            rounds,
            auth_message: format!("{},{answer},{without_proof}", self.bare),
            without_proof,
        })
    }
}

/// A client's second step.
pub struct Challenge {
    /// The salt for [`salted_password`].
    pub salt: Vec<u8>,
    /// The rounds for [`salted_password`].
    pub rounds: u32,
    auth_message: String,
    without_proof: String,
}

impl Challenge {
    /// The message that proves the password.
    pub fn message(&self, salted: &Key) -> String {
        let key = hmac(salted, b"Client Key");
        let signature = hmac(&Sha256::digest(key).into(), self.auth_message.as_bytes());
        let proof = BASE64.encode(xor(&key, &signature));
        format!("{},p={proof}", self.without_proof)
    }

    /// Checks that the server accepts the proof, and knows the password too.
    pub fn finish(&self, salted: &Key, answer: &[u8]) -> Result<()> {
        if let Some(error) = answer.strip_prefix(b"e=") {
            bail!("{}", String::from_utf8_lossy(error));
        }
        let expected = hmac(&hmac(salted, b"Server Key"), self.auth_message.as_bytes());
        answer
            .strip_prefix(b"v=")
            .and_then(|signature| BASE64.decode(signature).ok())
            .filter(|signature| signature.ct_eq(&expected).into())
            .map(drop)
            .context("its server signature is wrong, so its identity is not verified")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_reproduce_the_example_of_rfc_7677() {
        const ANSWER: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        const PROOF: &str = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        const SIGNATURE: &str = "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        let first = ClientFirst::with_nonce("user", "rOprNGfwEbeRWgbNEkqO".to_owned());
        let challenge = first.challenge(ANSWER.as_bytes()).unwrap();
        let salted = salted_password("pencil", &challenge.salt, challenge.rounds);
        assert!(challenge.message(&salted).ends_with(PROOF));
        let finish = |signature| challenge.finish(&salted, format!("v={signature}").as_bytes());
        assert!(finish(SIGNATURE).is_ok() && finish(PROOF).is_err());

        let text = String::from(Verifier::new("pencil", &challenge.salt, 4096));
        let verifier = Verifier::try_from(text).unwrap();
        let key = |text| Key::try_from(BASE64.decode(text).unwrap()).unwrap();
        let verify = |proof| verifier.verify(&challenge.auth_message, &key(proof));
        assert_eq!(verify(PROOF), Some(key(SIGNATURE)));
        assert_eq!(verify(SIGNATURE), None);
        assert!(verifier.matches(&salted) && !verifier.matches(&key(PROOF)));
    }
}
