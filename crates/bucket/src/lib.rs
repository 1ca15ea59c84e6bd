//! The clients for S3, Google Cloud Storage and Azure Blob Storage.
//!
//! A program puts its own settings into a builder of `object_store`, and builds it with [`s3()`],
//! [`google`] or [`azure`]. The client then writes to buckets with Object Lock, follows a bucket to its
//! region, retries only temporary errors, and explains each error without quoting the response.

mod client;
mod error;
mod options;
mod s3;
pub mod text;

use object_store::Result;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};

use self::client::Connector;
pub use self::client::{patient_retries, retries};
pub use self::error::{Fault, Remedies, find, is_not_implemented, plain, requested_pause};
pub use self::options::Options;
use self::s3::{Signer, bucket_url};

/// Builds a client for a bucket of S3, or of a compatible store.
pub fn s3(builder: AmazonS3Builder, bucket: &str, options: Options) -> Result<AmazonS3> {
    use AmazonS3ConfigKey::{Endpoint, Region, S3Endpoint, S3Express, VirtualHostedStyleRequest};

    let get = |key| builder.get_config_value(&key);
    let is_true = |key| get(key).is_some_and(|value| text::is_true(&value));
    let (is_express, is_virtual) = (is_true(S3Express), is_true(VirtualHostedStyleRequest));
    let region = get(Region).unwrap_or_else(|| "us-east-1".to_owned());
    let endpoint = get(S3Endpoint).or_else(|| get(Endpoint));
    let mut builder = builder
        .with_bucket_name(bucket)
        .with_http_connector(Connector::new(options, None));
    if let Some(endpoint) = endpoint.as_deref().filter(|_| is_virtual) {
        builder = builder.with_config(S3Endpoint, bucket_url(endpoint, bucket));
    }
    let store = builder.clone().build()?;
    // Directory buckets sign with a session, and take no Content-MD5.
    if is_express {
        return Ok(store);
    }
    // The login stays with the first client, whose requests are not signed.
    let credentials = store.credentials();
    let signer = Signer::new(credentials.clone(), &region, endpoint.is_some());
    builder
        .with_credentials(credentials.clone())
        .with_http_connector(Connector::new(options, Some(signer)))
        .build()
}

/// Builds a client for Google Cloud Storage.
pub fn google(
    mut builder: GoogleCloudStorageBuilder,
    options: Options,
) -> Result<GoogleCloudStorage> {
    if let Some(url) = builder.get_config_value(&GoogleConfigKey::BaseUrl) {
        builder = builder.with_base_url(url.trim_end_matches('/'));
    }
    builder
        // A batch needs Google's JSON API, which a custom endpoint may lack. All else uses the XML API.
        .with_disable_bulk_delete(true)
        .with_http_connector(Connector::new(options, None))
        .build()
}

/// Builds a client for Azure Blob Storage.
pub fn azure(mut builder: MicrosoftAzureBuilder, options: Options) -> Result<MicrosoftAzure> {
    // A slash after the account's name would give an empty segment in each path.
    if let Some(url) = builder.get_config_value(&AzureConfigKey::Endpoint) {
        builder = builder.with_endpoint(url.trim_end_matches('/').to_owned());
    }
    builder
        .with_http_connector(Connector::new(options, None))
        .build()
}
