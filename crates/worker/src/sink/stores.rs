//! Clients for S3, Google Cloud Storage and Azure Blob Storage.
//!
//! Without credentials, `object_store` asks the cloud's metadata service and acts as the node. So
//! missing credentials are an error unless `use_environment` chooses that.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use object_store::aws::AmazonS3Builder;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use rivven_bucket::text::{is_invisible, is_name, is_url, trim};
use rivven_bucket::{Options, Remedies};
use serde::Deserialize;

use crate::http;
use crate::retry::RetryAfter;

const OPTIONS: Options = Options::with_pauses(&REMEDIES, http::retry_after);
const REMEDIES: Remedies = Remedies {
    unknown_ca: "put the certificate of its CA into ca_cert",
    plain_http: "use https://, or write the http:// URL into the sink's endpoint",
    timeout: "check the network, or lower batch_bytes",
    virtual_host: "set s3.force_path_style to false",
    region: "set s3.region and s3.endpoint for that region",
};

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
    server_side_encryption: Option<String>,
    kms_key_id: Option<String>,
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
                .with_access_key_id(one_line("s3.access_key_id", &id)?)
                .with_secret_access_key(trim(&key)),
            (None, None, true) => AmazonS3Builder::from_env(),
            _ => bail!(
                "the sink needs one login: set s3.access_key_id and s3.secret_access_key, or s3.use_environment"
            ),
        };
        if let Some(token) = self.session_token {
            builder = builder.with_token(one_line("s3.session_token", &token)?);
        }
        let endpoint = endpoint("s3.endpoint", self.endpoint.as_deref())?;
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(region) = self.region {
            // The region is part of a host name only at AWS. Other providers name their regions freely.
            let region = one_line("s3.region", &region)?;
            ensure!(
                endpoint.is_some() || is_name(region),
                "s3.region is invalid: give a region such as eu-central-1"
            );
            builder = builder.with_region(region);
        }
        let encryption = self.server_side_encryption.as_deref().map(trim);
        if let Some(kind) = encryption {
            ensure!(
                matches!(kind, "AES256" | "aws:kms" | "aws:kms:dsse"),
                "s3.server_side_encryption is invalid: use AES256, aws:kms or aws:kms:dsse"
            );
            builder = builder.with_config("server_side_encryption".parse()?, kind);
        }
        if let Some(id) = self.kms_key_id {
            ensure!(
                encryption.is_some_and(|kind| kind.starts_with("aws:kms")),
                "s3.kms_key_id is invalid without KMS: set s3.server_side_encryption to aws:kms"
            );
            builder =
                builder.with_config("sse_kms_key_id".parse()?, one_line("s3.kms_key_id", &id)?);
        }
        let builder = builder
            .with_virtual_hosted_style_request(self.force_path_style == Some(false))
            // Some compatible stores delete only one object at a time.
            .with_disable_bulk_delete(true)
            .with_client_options(options(
                endpoint,
                ca,
                self.use_environment.then_some("AWS_"),
            )?)
            .with_retry(retry());
        let store = rivven_bucket::s3(builder, bucket, OPTIONS);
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
                GoogleCloudStorageBuilder::new().with_service_account_key(trim(&key))
            }
            (None, Some(path), false) => {
                let path = trim(&path);
                // The builder's errors are dropped, because they can quote the key.
                std::fs::File::open(path).context("cannot read gcs.service_account_path")?;
                GoogleCloudStorageBuilder::new().with_service_account_path(path)
            }
            (None, None, true) => GoogleCloudStorageBuilder::from_env(),
            _ => bail!(
                "the sink needs one login: set gcs.service_account_key, gcs.service_account_path or gcs.use_environment"
            ),
        };
        let endpoint = endpoint("gcs.endpoint", self.endpoint.as_deref())?;
        if let Some(endpoint) = endpoint {
            builder = builder.with_base_url(endpoint);
        }
        let builder = builder
            .with_bucket_name(bucket)
            .with_client_options(options(
                endpoint,
                ca,
                self.use_environment.then_some("GOOGLE_"),
            )?)
            .with_retry(retry());
        let store = rivven_bucket::google(builder, OPTIONS);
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
            (Some(key), None, false) => MicrosoftAzureBuilder::new().with_access_key(trim(&key)),
            (None, Some(token), false) => {
                MicrosoftAzureBuilder::new().with_config(AzureConfigKey::SasKey, trim(&token))
            }
            (None, None, true) => MicrosoftAzureBuilder::from_env(),
            _ => bail!(
                "the sink needs one login: set azure.access_key, azure.sas_token or azure.use_environment"
            ),
        };
        if let Some(account) = self.account {
            builder = builder.with_account(one_line("azure.account", &account)?);
        }
        let endpoint = endpoint("azure.endpoint", self.endpoint.as_deref())?;
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint.to_owned());
        }
        let builder = builder
            .with_container_name(container)
            .with_client_options(options(
                endpoint,
                ca,
                self.use_environment.then_some("AZURE_"),
            )?)
            .with_retry(retry());
        let store = rivven_bucket::azure(builder, OPTIONS);
        Ok(Box::new(store.context(
            "cannot create the client; check the azure settings",
        )?))
    }
}

/// Gives the error of a store its cause and remedy, and the pause that the store has asked for.
pub(crate) fn explain(error: object_store::Error) -> anyhow::Error {
    let pause = rivven_bucket::requested_pause(&error);
    let error = rivven_bucket::plain(error);
    match pause {
        Some(pause) => anyhow::Error::new(RetryAfter(pause)).context(error),
        None => error,
    }
}

/// Trims a value for a header. No message repeats it, because it may be a secret.
fn one_line<'a>(name: &str, value: &'a str) -> Result<&'a str> {
    let value = trim(value);
    ensure!(
        !value.contains(is_invisible),
        "{name} is invalid: remove the line break or invisible character in it"
    );
    Ok(value)
}

fn endpoint<'a>(name: &str, value: Option<&'a str>) -> Result<Option<&'a str>> {
    let value = value.map(trim);
    ensure!(
        value.is_none_or(is_url),
        "{name} is invalid: write it as http://HOST/PATH or https://HOST/PATH"
    );
    Ok(value)
}

/// `ca` replaces the system's CAs. These options replace those that `from_env` has put into a builder,
/// so the variables with the provider's `prefix` are read again. The sink's own settings override them.
fn options(
    endpoint: Option<&str>,
    ca: Option<&str>,
    prefix: Option<&str>,
) -> Result<ClientOptions> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let key = name.to_str()?.strip_prefix(prefix?)?.to_ascii_lowercase();
        Some((key.parse().ok()?, value.into_string().ok()?))
    });
    let defaults = ClientOptions::new().with_timeout(Duration::from_mins(2));
    let mut options = variables.fold(defaults, |options, (key, value)| {
        options.with_config(key, value)
    });
    if endpoint.is_some_and(|url| url.to_ascii_lowercase().starts_with("http:")) {
        options = options
            .with_allow_http(true)
            .with_no_system_certificates(true);
    }
    if ca.is_some() {
        options = options
            .with_no_system_certificates(true)
            .with_allow_invalid_certificates(false);
    }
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
