//! Adds to a request to S3 what `object_store` leaves out: the bucket, its region and a checksum.

use std::sync::OnceLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::AUTHORIZATION;
use http::{Method, Uri};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequest;
use url::{Host, Url};

#[derive(Debug)]
pub(super) struct Signer {
    credentials: AwsCredentialProvider,
    configured_region: String,
    /// What the store has named instead. On EKS a webhook sets `AWS_REGION` to the region of the
    /// cluster, whatever the Secret says.
    bucket_region: OnceLock<String>,
    /// Whether the user chose the host.
    has_endpoint: bool,
}

impl Signer {
    pub fn new(credentials: AwsCredentialProvider, region: &str, has_endpoint: bool) -> Self {
        Self {
            credentials,
            configured_region: region.to_owned(),
            bucket_region: OnceLock::new(),
            has_endpoint,
        }
    }

    pub fn use_region(&self, region: &str) {
        self.bucket_region.get_or_init(|| region.to_owned());
    }

    pub async fn sign(&self, mut request: HttpRequest) -> anyhow::Result<HttpRequest> {
        let region = self.bucket_region.get().unwrap_or(&self.configured_region);
        if !self.has_endpoint {
            *request.uri_mut() = in_region(request.uri(), &self.configured_region, region)?;
        }
        // Object Lock requires a checksum. Some providers refuse the newer `x-amz-checksum-*`.
        let has_checksum = request
            .headers()
            .keys()
            .any(|name| name.as_str().starts_with("x-amz-checksum-"));
        if request.method() == Method::PUT && !has_checksum {
            let content = request.body().clone().collect().await?.to_bytes();
            let checksum = BASE64_STANDARD.encode(Md5::digest(content));
            request
                .headers_mut()
                .insert("content-md5", checksum.try_into()?);
        }
        if request.headers().contains_key(AUTHORIZATION) {
            let digest = payload_digest(&request);
            let credential = self.credentials.get_credential().await?;
            AwsAuthorizer::new(&credential, "s3", region)
                .with_sign_payload(digest.is_some())
                .try_authorize(&mut request, digest.as_deref())?;
        }
        Ok(request)
    }
}

/// The SHA-256 that the first signature used. `None`: the payload is unsigned.
fn payload_digest(request: &HttpRequest) -> Option<Vec<u8>> {
    hex::decode(request.headers().get("x-amz-content-sha256")?).ok()
}

fn in_region(uri: &Uri, from: &str, to: &str) -> anyhow::Result<Uri> {
    let china = if to.starts_with("cn-") { ".cn" } else { "" };
    let from = format!("s3.{from}.amazonaws.com/");
    let to = format!("s3.{to}.amazonaws.com{china}/");
    Ok(uri.to_string().replacen(&from, &to, 1).parse()?)
}

/// The URL of a bucket in virtual-hosted style. `object_store` expects the bucket in the endpoint
/// already. Without it, the store would take the first folder of a path for the bucket.
pub(super) fn bucket_url(endpoint: &str, bucket: &str) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    let url = Url::parse(endpoint).ok();
    match url.as_ref().and_then(Url::host) {
        _ if url
            .as_ref()
            .is_some_and(|url| url.path().ends_with(&format!("/{bucket}"))) =>
        {
            endpoint.to_owned()
        }
        // A bucket may be named like the domain that serves it.
        Some(Host::Domain(host))
            if host.starts_with(&format!("{bucket}.")) || host == bucket && host.contains('.') =>
        {
            endpoint.to_owned()
        }
        Some(Host::Domain(_)) => endpoint.replacen("://", &format!("://{bucket}."), 1),
        // An IP address has no subdomains. The SDKs of AWS also use the path then.
        _ => format!("{endpoint}/{bucket}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_virtual_hosted_url_has_the_bucket_once() {
        for (endpoint, expected) in [
            ("https://s3.test:9000/", "https://lake.s3.test:9000"),
            ("https://lakes.test", "https://lake.lakes.test"),
            ("http://lake", "http://lake.lake"),
            ("https://lake.s3.test/", "https://lake.s3.test"),
            ("https://s3.test/lake/", "https://s3.test/lake"),
            ("http://[::1]:9000", "http://[::1]:9000/lake"),
        ] {
            assert_eq!(bucket_url(endpoint, "lake"), expected);
        }
        assert_eq!(bucket_url("https://a.test", "a.test"), "https://a.test");
    }

    #[test]
    fn the_host_follows_the_region() {
        for (uri, region, expected) in [
            (
                "https://s3.us-east-1.amazonaws.com/us-east-1?prefix=a",
                "eu-west-1",
                "https://s3.eu-west-1.amazonaws.com/us-east-1?prefix=a",
            ),
            (
                "https://b.s3.us-east-1.amazonaws.com?prefix=a",
                "eu-west-1",
                "https://b.s3.eu-west-1.amazonaws.com/?prefix=a",
            ),
            (
                "https://s3.us-east-1.amazonaws.com/b/a",
                "cn-north-1",
                "https://s3.cn-north-1.amazonaws.com.cn/b/a",
            ),
        ] {
            let moved = in_region(&uri.parse().unwrap(), "us-east-1", region).unwrap();
            assert_eq!(moved.to_string(), expected);
        }
    }
}
