//! Configures the client of each cloud.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey, ServiceAccountKey};
use object_store::list::PaginatedListStore;
use object_store::{ObjectStore, RetryConfig};
use rivven_bucket::text::{is_name, is_true, is_url, trim};
use rivven_bucket::{Options, Remedies, patient_retries, retries};
use serde_json::Value;
use url::Url;

use super::settings::{ALLOW_METADATA, Settings, Variables};

const REMEDIES: Remedies = Remedies {
    unknown_ca: "put the certificate of its authority into the Secret as ca.crt",
    plain_http: "use https://, or set AWS_ALLOW_HTTP=true or AZURE_ALLOW_HTTP=true",
    timeout: "check the network, or raise AWS_TIMEOUT, GOOGLE_TIMEOUT or AZURE_TIMEOUT",
    virtual_host: "set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true, with the bucket in the endpoint's host name",
    region: "set AWS_REGION and AWS_ENDPOINT_URL for that region",
};

/// How long a command waits for a bucket that is unavailable or slow.
#[derive(Clone, Copy)]
pub(crate) enum Patience {
    /// For a command whose next attempt continues its work.
    Seconds,
    /// For a command that would lose its work, or that lists the whole journal.
    Minutes,
}

impl Patience {
    fn retries(self) -> RetryConfig {
        match self {
            Self::Seconds => retries(),
            Self::Minutes => patient_retries(),
        }
    }

    fn options(self) -> Options {
        let options = Options::new(&REMEDIES);
        match self {
            Self::Seconds => options,
            Self::Minutes => options.patient(),
        }
    }
}

pub(super) struct Client {
    pub store: Arc<dyn ObjectStore>,
    pub pages: Option<Arc<dyn PaginatedListStore>>,
}

impl Client {
    fn new(store: impl ObjectStore + PaginatedListStore) -> Self {
        let store = Arc::new(store);
        Self {
            store: store.clone(),
            pages: Some(store),
        }
    }
}

pub(super) fn s3(url: &Url, variables: &Variables, patience: Patience) -> Result<Client> {
    const ECS_PATH: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    const AGENT_URL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    const AGENT_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    const WEB_TOKEN: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
    const KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    const ENDPOINTS: [&str; 2] = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];
    const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

    let mut settings = Settings::read("AWS_", variables)?;
    if !settings.metadata_login {
        // It is a path on a metadata server, and would win over the agent of EKS.
        settings.remove(ECS_PATH);
    }
    let has_keys = KEYS.iter().any(|name| settings.has(name));
    let roles: [&[_]; 2] = [&[WEB_TOKEN, "AWS_ROLE_ARN"], &[AGENT_URL, AGENT_TOKEN]];
    settings.require_login(
        url,
        if has_keys { &[&KEYS] } else { &roles },
        &KEYS.join(" and "),
    )?;
    settings.base_urls(&ENDPOINTS)?;
    if !has_keys {
        settings.base_urls(&["AWS_ENDPOINT_URL_STS", "AWS_METADATA_ENDPOINT"])?;
        settings.check(&[AGENT_URL], "a URL", is_url)?;
        settings.check(&[ECS_PATH], "the path of a URL", |path| {
            path.starts_with('/') && path.parse::<http::Uri>().is_ok()
        })?;
        settings.file(WEB_TOKEN)?;
        // It is read again for each login, so it cannot be trimmed here.
        let token = settings.file(AGENT_TOKEN)?.unwrap_or_default();
        ensure!(
            !token.contains(char::is_control),
            "{AGENT_TOKEN} names a file with a line break: write the token without one"
        );
    }
    let has_endpoint = ENDPOINTS.iter().any(|name| settings.has(name));
    // Only then is it part of a host name. Other providers name their regions freely.
    if !has_endpoint || !has_keys {
        settings.check(&REGIONS, "a region such as eu-central-1", is_name)?;
    }
    ensure!(
        has_endpoint || url.host_str().is_some_and(is_name),
        "the name of the bucket is invalid: AWS allows letters, digits, dots and hyphens"
    );
    let region = REGIONS
        .iter()
        .find_map(|name| settings.get(name))
        .unwrap_or("us-east-1");

    let mut builder = AmazonS3Builder::new()
        .with_url(url.as_str())
        .with_client_options(settings.client_options()?)
        .with_retry(patience.retries());
    if region.starts_with("cn-") {
        let sts = format!("https://sts.{region}.amazonaws.com.cn");
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, sts);
    }
    // Not every provider deletes many files at a time, and nobody here asks for it.
    let builder = settings
        .apply(builder, AmazonS3Builder::with_config)
        .with_disable_bulk_delete(true);
    let express = builder.get_config_value(&AmazonS3ConfigKey::S3Express);
    let store = rivven_bucket::s3(
        builder,
        url.host_str().unwrap_or_default(),
        patience.options(),
    );
    let mut client = Client::new(store.map_err(|error| settings.invalid(error))?);
    // Directory buckets list only whole folders.
    if express.is_some_and(|it| is_true(&it)) {
        client.pages = None;
    }
    Ok(client)
}

/// Each holds a key file's content or path. The first that is set counts.
const GOOGLE_KEYS: [&str; 3] = [
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_APPLICATION_CREDENTIALS",
];

pub(super) fn google(url: &Url, variables: &Variables, patience: Patience) -> Result<Client> {
    let mut settings = Settings::read("GOOGLE_", variables)?;
    settings.base_urls(&["GOOGLE_BASE_URL"])?;
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_url(url.as_str())
        .with_client_options(settings.client_options()?.with_allow_http(true))
        .with_retry(patience.retries());
    if let Some(name) = GOOGLE_KEYS.into_iter().find(|name| settings.has(name)) {
        let (key, value) = google_key(&mut settings, name)?;
        builder = builder.with_config(key, value);
        for name in GOOGLE_KEYS {
            settings.remove(name);
        }
    } else {
        settings.require_login(
            url,
            &[&["GOOGLE_BEARER_TOKEN"]],
            "GOOGLE_SERVICE_ACCOUNT_KEY or GOOGLE_APPLICATION_CREDENTIALS",
        )?;
        // `object_store` reads these from the environment itself, so they cannot be trimmed here.
        for name in ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"] {
            ensure!(
                variables
                    .get(name)
                    .is_none_or(|host| is_url(&format!("http://{host}/"))),
                "{name} is invalid: it must be HOST:PORT, without spaces or a line break"
            );
        }
    }
    let builder = settings.apply(builder, GoogleCloudStorageBuilder::with_config);
    let store = rivven_bucket::google(builder, patience.options());
    Ok(Client::new(store.map_err(|error| settings.invalid(error))?))
}

/// Checks the key file in this variable, because the errors of its parsers would quote from it.
fn google_key(
    settings: &mut Settings<GoogleConfigKey>,
    name: &str,
) -> Result<(GoogleConfigKey, String)> {
    let invalid =
        || format!("{name} is no key of a service account: use the JSON file as Google issued it");
    let inline = settings
        .get(name)
        .filter(|value| value.contains('{'))
        .map(str::to_owned);
    let text = match &inline {
        Some(text) => text.clone(),
        None => settings.file(name)?.unwrap_or_default(),
    };
    let key: Value = serde_json::from_str(trim(&text))
        .ok()
        .with_context(invalid)?;
    match key["type"].as_str() {
        // What `gcloud auth application-default login` writes.
        Some("authorized_user") if inline.is_none() => {
            let path = settings.remove(name).unwrap_or_default();
            return Ok((GoogleConfigKey::ApplicationCredentials, path));
        }
        Some("external_account") => bail!(
            "{name} is of the type external_account, which is not supported: use the key of a service account, or {ALLOW_METADATA}"
        ),
        _ => {}
    }
    let pem = key["private_key"].as_str().with_context(invalid)?;
    ensure!(
        (key["disable_oauth"] == true || ServiceAccountKey::from_pem(pem.as_bytes()).is_ok())
            && key["client_email"].is_string()
            && key["private_key_id"].is_string()
            && key["gcs_base_url"].as_str().is_none_or(is_url),
        invalid()
    );
    Ok((GoogleConfigKey::ServiceAccountKey, key.to_string()))
}

pub(super) fn azure(url: &Url, variables: &Variables, patience: Patience) -> Result<Client> {
    const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
    const KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
    const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
    const LOGINS: [&[&str]; 5] = [
        &[KEY],
        &["AZURE_STORAGE_SAS_TOKEN"],
        &["AZURE_STORAGE_TOKEN"],
        &[TOKEN_FILE, "AZURE_CLIENT_ID", "AZURE_TENANT_ID"],
        &["AZURE_CLIENT_SECRET", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"],
    ];

    let mut settings = Settings::read("AZURE_", variables)?;
    settings.require_login(url, &LOGINS, &format!("{ACCOUNT} and {KEY}"))?;
    ensure!(
        settings.metadata_login
            || settings.get("AZURE_CREDENTIAL_TYPE") != Some("managed_identity"),
        "AZURE_CREDENTIAL_TYPE asks for the metadata server: remove it, or set {ALLOW_METADATA}"
    );
    ensure!(
        settings.has(ACCOUNT)
            || settings
                .get("AZURE_STORAGE_USE_EMULATOR")
                .is_some_and(is_true),
        "{ACCOUNT} must be set too: it names the storage account of {url}"
    );
    settings.check(
        &[ACCOUNT, "AZURE_TENANT_ID"],
        "a name or ID, without quotes or spaces",
        is_name,
    )?;
    settings.check(
        &[KEY, "AZURE_STORAGE_ENCRYPTION_KEY"],
        "the key alone, in Base64 as Azure shows it",
        |key| BASE64_STANDARD.decode(key).is_ok(),
    )?;
    settings.base_urls(&[
        "AZURE_STORAGE_ENDPOINT",
        "AZURE_AUTHORITY_HOST",
        "AZURE_MSI_ENDPOINT",
        "AZURE_FABRIC_TOKEN_SERVICE_URL",
    ])?;
    if !settings.has(KEY) {
        settings.file(TOKEN_FILE)?;
    }
    let builder = MicrosoftAzureBuilder::new()
        .with_url(url.as_str())
        .with_client_options(settings.client_options()?)
        .with_retry(patience.retries());
    let builder = settings.apply(builder, MicrosoftAzureBuilder::with_config);
    let store = rivven_bucket::azure(builder, patience.options());
    Ok(Client::new(store.map_err(|error| settings.invalid(error))?))
}
