//! Clients for S3, Google Cloud Storage and Azure Blob Storage.
//!
//! Without credentials, `object_store` asks the cloud's metadata service and acts as the node. So
//! missing credentials are an error unless `use_environment` chooses that.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use object_store::aws::AmazonS3Builder;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use serde::Deserialize;

use crate::http;

#[derive(Clone, Copy)]
pub(crate) enum Provider {
    S3,
    Gcs,
    Azure,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct S3 {
    region: Option<String>,
    endpoint: Option<String>,
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    session_token: Option<String>,
    force_path_style: Option<bool>,
    use_environment: bool,
}

impl S3 {
    pub(crate) fn open(self, bucket: &str, ca: Option<&str>) -> Result<Box<dyn ObjectStore>> {
        let mut builder = match (
            self.access_key_id,
            self.secret_access_key,
            self.use_environment,
        ) {
            (Some(id), Some(key), false) => AmazonS3Builder::new()
                .with_access_key_id(id.trim())
                .with_secret_access_key(key.trim()),
            (None, None, true) => AmazonS3Builder::from_env(),
            _ => bail!(
                "the sink needs one login: set s3.access_key_id and s3.secret_access_key, or s3.use_environment"
            ),
        };
        if let Some(token) = self.session_token {
            builder = builder.with_token(token.trim());
        }
        if let Some(region) = self.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let store = builder
            .with_bucket_name(bucket)
            .with_virtual_hosted_style_request(self.force_path_style == Some(false))
            .with_client_options(options(self.endpoint.as_deref(), ca)?)
            .with_retry(retry())
            .build();
        Ok(Box::new(store.context(
            "cannot create the client; check the s3 settings",
        )?))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Gcs {
    endpoint: Option<String>,
    service_account_key: Option<String>,
    service_account_path: Option<String>,
    #[serde(alias = "use_adc")]
    use_environment: bool,
}

impl Gcs {
    pub(crate) fn open(self, bucket: &str, ca: Option<&str>) -> Result<Box<dyn ObjectStore>> {
        let mut builder = match (
            self.service_account_key,
            self.service_account_path,
            self.use_environment,
        ) {
            (Some(key), None, false) => {
                GoogleCloudStorageBuilder::new().with_service_account_key(key)
            }
            (None, Some(path), false) => {
                GoogleCloudStorageBuilder::new().with_service_account_path(path)
            }
            (None, None, true) => GoogleCloudStorageBuilder::from_env(),
            _ => bail!(
                "the sink needs one login: set gcs.service_account_key, gcs.service_account_path or gcs.use_environment"
            ),
        };
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        let store = builder
            .with_bucket_name(bucket)
            .with_client_options(options(self.endpoint.as_deref(), ca)?)
            .with_retry(retry())
            .build();
        // The cause is dropped because it can quote the key.
        Ok(Box::new(store.ok().context(
            "the gcs login is invalid: give the JSON key file of a service account",
        )?))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Azure {
    account: Option<String>,
    endpoint: Option<String>,
    access_key: Option<String>,
    sas_token: Option<String>,
    use_environment: bool,
}

impl Azure {
    pub(crate) fn open(self, container: &str, ca: Option<&str>) -> Result<Box<dyn ObjectStore>> {
        let mut builder = match (self.access_key, self.sas_token, self.use_environment) {
            (Some(key), None, false) => MicrosoftAzureBuilder::new().with_access_key(key.trim()),
            (None, Some(token), false) => {
                MicrosoftAzureBuilder::new().with_config(AzureConfigKey::SasKey, token.trim())
            }
            (None, None, true) => MicrosoftAzureBuilder::from_env(),
            _ => bail!(
                "the sink needs one login: set azure.access_key, azure.sas_token or azure.use_environment"
            ),
        };
        if let Some(account) = self.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.clone());
        }
        let store = builder
            .with_container_name(container)
            .with_client_options(options(self.endpoint.as_deref(), ca)?)
            .with_retry(retry())
            .build();
        Ok(Box::new(store.context(
            "cannot create the client; check the azure settings",
        )?))
    }
}

fn options(endpoint: Option<&str>, ca: Option<&str>) -> Result<ClientOptions> {
    let endpoint = endpoint.map(http::url).transpose().context("endpoint")?;
    let is_plain = endpoint.is_some_and(|url| url.scheme() == "http");
    let options = ClientOptions::new()
        .with_timeout(Duration::from_mins(2))
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain || ca.is_some());
    let roots = Certificate::from_pem_bundle(ca.unwrap_or_default().as_bytes())
        .context("ca_cert is invalid; give it as PEM")?;
    Ok(roots
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate))
}

/// Few retries, so that an outage soon shows in the status. The sink itself retries without end.
fn retry() -> RetryConfig {
    RetryConfig {
        max_retries: 2,
        ..RetryConfig::default()
    }
}
