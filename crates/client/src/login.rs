//! Logs a connection in by SCRAM.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rivven_protocol::{Request, Response};
use tokio::sync::Mutex;

use crate::connection::Connection;
use crate::error::Denied;
use crate::requests::UNEXPECTED;
use crate::scram::{Challenge, ClientFirst, Key, salted_password};

/// The password, salt and rounds from which a key is derived.
type KeyInput = (String, Vec<u8>, u32);

#[derive(Clone)]
enum Password {
    File(PathBuf),
    Given { text: String, origin: String },
}

/// A user and its password. Clones share the derived key.
#[derive(Clone)]
pub struct Login {
    username: String,
    password: Password,
    derived: Arc<Mutex<Option<(KeyInput, Key)>>>,
}

impl Login {
    /// Does not read the file yet.
    pub fn new(username: String, password_file: PathBuf) -> Self {
        Self {
            username,
            password: Password::File(password_file),
            derived: Arc::default(),
        }
    }

    /// Uses a password that is in no file. Errors name `origin` as the place to correct it.
    pub fn with_password(username: String, text: String, origin: String) -> Self {
        Self {
            username,
            password: Password::Given { text, origin },
            derived: Arc::default(),
        }
    }

    /// Checks that the file holds a password.
    pub fn check(&self) -> Result<()> {
        self.password().map(drop)
    }

    /// Logs in on a new connection. Unless the connection breaks, a failure is [`Denied`].
    pub async fn log_in(&self, connection: &mut Connection, limit: Duration) -> Result<()> {
        let password = self.password()?;
        let first = ClientFirst::new(&self.username)?;
        let message = first.message().into();
        let request = Request::ScramClientFirst { message };
        let challenge = scram_message(connection.exchange(&request, limit).await?)
            .and_then(|answer| first.challenge(&answer))
            .map_err(|cause| self.denied(&cause))?;

        let key = self.key(password, &challenge).await?;
        let message = challenge.message(&key).into();
        let request = Request::ScramClientFinal { message };
        scram_message(connection.exchange(&request, limit).await?)
            .and_then(|answer| challenge.finish(&key, &answer))
            .map_err(|cause| self.denied(&cause))
    }

    /// Reads the file at each call, because passwords are rotated.
    fn password(&self) -> Result<String> {
        let file = match &self.password {
            Password::File(file) => file,
            Password::Given { text, .. } => return Ok(text.clone()),
        };
        let unusable = |cause: &str| {
            Denied(format!(
                "the password file {} cannot be used ({cause}): correct the file or its path",
                file.display()
            ))
        };
        let text = std::fs::read_to_string(file).map_err(|error| unusable(&error.to_string()))?;
        let password = text.trim_end_matches(['\r', '\n']);
        ensure!(!password.is_empty(), unusable("it is empty"));
        Ok(password.to_owned())
    }

    async fn key(&self, password: String, challenge: &Challenge) -> Result<Key> {
        let input = (password, challenge.salt.clone(), challenge.rounds);
        // Held throughout, so that connections that open together derive the key once.
        let mut derived = self.derived.lock().await;
        if let Some((_, key)) = derived.as_ref().filter(|(known, _)| *known == input) {
            return Ok(*key);
        }
        let (password, salt, rounds) = input.clone();
        let derive = move || salted_password(&password, &salt, rounds);
        let key = tokio::task::spawn_blocking(derive).await?;
        *derived = Some((input, key));
        Ok(key)
    }

    fn denied(&self, cause: &anyhow::Error) -> anyhow::Error {
        let origin = match &self.password {
            Password::File(file) => file.display().to_string(),
            Password::Given { origin, .. } => origin.clone(),
        };
        anyhow::Error::new(Denied(format!(
            "cannot log in to the broker as {} ({cause}). A new login can take two minutes to apply; otherwise check the user, the password in {origin}, and that the cluster uses logins",
            self.username
        )))
    }
}

fn scram_message(response: Response) -> Result<Vec<u8>> {
    match response {
        Response::ScramServerFirst { message } | Response::ScramServerFinal { message, .. } => {
            match message.strip_prefix(b"e=") {
                Some(error) => bail!("{}", String::from_utf8_lossy(error)),
                None => Ok(message.to_vec()),
            }
        }
        Response::Error { message } => bail!(message),
        _ => bail!(UNEXPECTED),
    }
}
