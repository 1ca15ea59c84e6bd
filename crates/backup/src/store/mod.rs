//! Opens the folder or bucket of an archive, and hides how stores differ: in all of them a file is
//! complete or absent, and `PutMode::Create` works.

mod bucket;
mod clouds;
mod folder;
mod settings;
mod undo;

use std::path::{self, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use object_store::ObjectStore;
use object_store::list::PaginatedListStore;
use object_store::path::Path;
pub(crate) use rivven_bucket::{Fault, plain};
use url::Url;

use self::bucket::Bucket;
pub(crate) use self::clouds::Patience;
use self::folder::Folder;

/// A store, and the path of an archive in it.
pub(crate) struct Location {
    pub store: Arc<dyn ObjectStore>,
    /// The same store, if it can list files by the beginning of their names.
    pub pages: Option<Arc<dyn PaginatedListStore>>,
    pub root: Path,
    pub url: String,
    pub folder: Option<PathBuf>,
}

/// Checks the URL and the credentials. Sends no request.
pub(crate) fn open(
    place: &str,
    variables: impl IntoIterator<Item = (String, String)>,
    patience: Patience,
) -> Result<Location> {
    let Some((scheme, rest)) = place.split_once("://") else {
        let folder = path::absolute(place).with_context(|| format!("{place:?} is no folder"))?;
        return Ok(Location {
            store: Arc::new(Folder::new()),
            pages: None,
            root: Path::from_absolute_path(&folder)?,
            url: place.trim_end_matches('/').to_owned(),
            folder: Some(folder),
        });
    };
    // It is never repeated in full, as somebody may have put credentials into it.
    let form = "an archive is a folder, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";
    let connect = match scheme {
        "file" => return open(rest, [], patience),
        "s3" => clouds::s3,
        "gs" => clouds::google,
        "az" => clouds::azure,
        _ => bail!(form),
    };
    ensure!(
        !rest.contains(['@', '?', '#']),
        "{form}; credentials belong into the environment"
    );
    let url = Url::parse(place).ok().filter(has_bucket);
    let url = url.with_context(|| format!("the name of the bucket is invalid: {form}"))?;
    // The store's own choice would be a second library for TLS. Where there is one, it stays.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let client = connect(&url, &variables.into_iter().collect(), patience)?;
    Ok(Location {
        store: Arc::new(Bucket::new(client.store)),
        pages: client.pages,
        root: Path::from_url_path(url.path())?,
        url: place.trim_end_matches('/').to_owned(),
        folder: None,
    })
}

fn has_bucket(url: &Url) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-$%".contains(c);
    url.host_str().is_some_and(|name| name.chars().all(allowed))
}
