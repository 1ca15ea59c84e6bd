//! Opens the folder or bucket of an archive.

use std::path::{self, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use url::Url;

/// Clouds by their URL: the variables of which one must be set, and what is said if none is.
/// Without any, credentials would be asked for at an address that only machines of the cloud have.
const CLOUDS: [(&str, &[&str], &str); 3] = [
    (
        "s3",
        &[
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ],
        "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    ),
    (
        "gs",
        &["GOOGLE_SERVICE_ACCOUNT_KEY", "GOOGLE_SERVICE_ACCOUNT"],
        "GOOGLE_SERVICE_ACCOUNT_KEY",
    ),
    (
        "az",
        &[
            "AZURE_STORAGE_ACCOUNT_KEY",
            "AZURE_STORAGE_SAS_TOKEN",
            "AZURE_FEDERATED_TOKEN_FILE",
        ],
        "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
    ),
];

/// A store, and the path of an archive in it.
pub(crate) struct Location {
    pub store: Arc<dyn ObjectStore>,
    pub root: Path,
    pub url: String,
    pub folder: Option<PathBuf>,
}

pub(crate) fn open(
    place: &str,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Location> {
    let Some((scheme, rest)) = place.split_once("://") else {
        let folder = path::absolute(place).with_context(|| format!("{place:?} is no folder"))?;
        return Ok(Location {
            store: Arc::new(LocalFileSystem::new().with_fsync(true)),
            root: Path::from_absolute_path(&folder)?,
            url: place.trim_end_matches('/').to_owned(),
            folder: Some(folder),
        });
    };
    if scheme == "file" {
        return open(rest, []);
    }
    // It is never repeated in full, as somebody may have put credentials into it.
    let form = "an archive is a folder, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";
    let cloud = CLOUDS.into_iter().find(|(name, ..)| *name == scheme);
    let (_, needed, said) = cloud.context(form)?;
    ensure!(
        !rest.contains(['@', '?', '#']),
        "{form}; credentials belong into the environment"
    );
    // Only these: other variables of a pod are named as settings are, too, such as ENDPOINT.
    let mut settings: Vec<_> = variables
        .into_iter()
        .filter(|(name, value)| {
            let ours = ["AWS_", "AZURE_", "GOOGLE_"];
            ours.iter().any(|prefix| name.starts_with(prefix)) && !value.is_empty()
        })
        .collect();
    ensure!(
        settings
            .iter()
            .any(|(name, _)| needed.contains(&name.as_str())),
        "there are no credentials for {place}: set {said} in the environment"
    );
    // The store's own choice would be a second library for TLS. Where there is one, it stays.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Not every provider deletes many files at a time, and nobody here asks for it.
    settings.push(("AWS_DISABLE_BULK_DELETE".to_owned(), "true".to_owned()));
    let (store, root) = object_store::parse_url_opts(&Url::parse(place)?, settings)
        .map_err(plain)
        .with_context(|| format!("{place} cannot be used"))?;
    Ok(Location {
        store: store.into(),
        root,
        url: place.trim_end_matches('/').to_owned(),
        folder: None,
    })
}

/// What a store said, without the text of its answer, which may repeat parts of the credentials.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(crate) fn plain(error: object_store::Error) -> anyhow::Error {
    let text = error.to_string();
    let (said, answer) = text.split_at(text.find(['<', '{']).unwrap_or(text.len()));
    let part = |name: &str| {
        let (_, rest) = answer.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    let code = part("Code").unwrap_or_default();
    let remedy = match error {
        object_store::Error::PermissionDenied { .. }
        | object_store::Error::Unauthenticated { .. } => {
            "access is denied: check the credentials, and what they allow"
        }
        _ if said.contains("No space left") => {
            "the disk is full: free some space, and run it again"
        }
        _ => "",
    };
    let parts = [remedy, said.trim_end_matches([' ', ':']), code];
    let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    anyhow::anyhow!(parts.join(": "))
}
