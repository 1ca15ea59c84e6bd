//! Writes the two Secrets of the operator's CA.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use crate::cluster::ca;
use crate::cluster::observe::own_ca::{CaView, SecretView};
use crate::k8s::object;
use crate::k8s::secret::{Texts, texts, without_data};
use crate::k8s::write::apply::random_hex;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;

const ID_DIGITS: usize = 16;

pub(super) struct OwnCa<'a> {
    pub executor: &'a Executor,
    pub namespace: &'a str,
    pub view: &'a CaView,
    pub now: DateTime<Utc>,
}

impl OwnCa<'_> {
    pub(super) async fn create(&self) -> StepResult {
        let id = &random_hex()?[..ID_DIGITS];
        let entries = ca::create(id, self.now).map_err(|error| failure(&error))?;
        let written = self.write(&self.view.ca, entries).await?;
        Ok(format!("{written} with the new CA {id}"))
    }

    pub(super) async fn record_publication(&self, id: &str) -> StepResult {
        self.write(&self.view.ca, ca::publication(id, self.now))
            .await?;
        Ok(format!("recorded that the CA {id} is published"))
    }

    pub(super) async fn issue(&self, issuer: &str, trusted: &BTreeSet<String>) -> StepResult {
        let cas = self.read(&self.view.ca).await?.unwrap_or_default();
        let entries = ca::issue(&texts(&cas), issuer, trusted, &self.view.names, self.now);
        let entries = entries.map_err(|error| failure(&error))?;
        let written = self.write(&self.view.certificate, entries).await?;
        Ok(format!(
            "{written} with a new certificate of the CA {issuer}"
        ))
    }

    pub(super) async fn update(&self, name: &str) -> StepResult {
        let secret = if name == self.view.facts.ca_secret.name {
            &self.view.ca
        } else {
            &self.view.certificate
        };
        self.write(secret, Texts::new()).await
    }

    /// Sets these entries and the desired metadata. All other entries stay, so no key of a CA is lost.
    async fn write(&self, secret: &SecretView, entries: Texts) -> StepResult {
        // The creation fails if the Secret has appeared meanwhile.
        let live = match secret.version {
            Some(_) => self.read(secret).await?,
            None => None,
        };
        let mut data = live.as_ref().map(texts).unwrap_or_default();
        data.extend(entries);
        let live = live.map(without_data);
        let written = self
            .executor
            .write(Some(&secret.desired), live.as_ref(), Some(data))
            .await;
        // Even after an error, because only the response may be lost.
        self.executor.read_cache.remove_shared(self.namespace);
        written
    }

    /// Secrets are not watched, so the decision may be based on one that has since been restored or deleted.
    async fn read(&self, secret: &SecretView) -> Result<Option<Secret>, StepError> {
        let name = object::metadata(&secret.desired).name.unwrap_or_default();
        let live = self
            .executor
            .api::<Secret>(self.namespace)
            .get_opt(&name)
            .await?;
        if live.as_ref().and_then(ResourceExt::resource_version) != secret.version {
            self.executor.read_cache.remove_shared(self.namespace);
            return Err(StepError::conflict(
                "the Secret has changed since it was read",
            ));
        }
        Ok(live)
    }
}

fn failure(error: &rcgen::Error) -> StepError {
    StepError::Internal(format!("the certificate cannot be created: {error}"))
}
