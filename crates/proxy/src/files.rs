//! Reads the mounted files, keeps a copy of the last valid ones, and replaces the proxy's own files.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const SAVED: &str = "last-valid.json";
/// What [`replace_synced`] writes first. No topic has this name.
pub(crate) const TEMPORARY: &str = ".tmp";

pub(crate) struct Paths {
    pub(crate) certificate_dir: PathBuf,
    pub(crate) client_ca: Option<PathBuf>,
    pub(crate) state_dir: PathBuf,
}

/// The content of a file, or why it cannot be read.
type Content = Result<Vec<u8>, String>;

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Files {
    pub(crate) certificate: Content,
    pub(crate) key: Content,
    pub(crate) ca: Content,
    pub(crate) client_ca: Option<Content>,
}

impl Files {
    pub(crate) fn hash(&self) -> String {
        let mut hash = Sha256::new();
        for file in [&self.certificate, &self.key, &self.ca]
            .into_iter()
            .chain(&self.client_ca)
        {
            hash.update(Sha256::digest(
                file.as_deref().unwrap_or_else(|error| error.as_bytes()),
            ));
        }
        format!("{:.16x}", hash.finalize())
    }
}

impl Paths {
    /// Reads until two passes agree, because the kubelet may swap the Secret between two files.
    pub(crate) fn mounted(&self) -> Files {
        loop {
            let files = self.read_once();
            if files == self.read_once() {
                return files;
            }
        }
    }

    fn read_once(&self) -> Files {
        let ca = self.certificate_dir.join("ca.crt");
        let no_ca = fs::metadata(&ca).is_err_and(|error| error.kind() == ErrorKind::NotFound);
        Files {
            certificate: read(&self.certificate_dir.join("tls.crt")),
            key: read(&self.certificate_dir.join("tls.key")),
            ca: if no_ca { Ok(Vec::new()) } else { read(&ca) },
            client_ca: self.client_ca.as_deref().map(read),
        }
    }

    /// One file and a rename, so that a kill cannot leave a certificate with another's key.
    pub(crate) fn save(&self, files: &Files) -> Result<()> {
        replace(&self.state_dir.join(SAVED), &serde_json::to_vec(files)?)
    }

    pub(crate) fn saved(&self) -> Option<Files> {
        let files: Files =
            serde_json::from_slice(&fs::read(self.state_dir.join(SAVED)).ok()?).ok()?;
        // A copy from a run without --client-ca must not turn mutual TLS off.
        (files.client_ca.is_some() == self.client_ca.is_some()).then_some(files)
    }
}

/// Replaces a saved copy in one step, or else removes it.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let write = || {
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?
            .write_all(content)?;
        Ok(fs::rename(&temporary, path)?)
    };
    // After a restart, the older copy could bring back a CA or a user that was removed.
    write().inspect_err(|_| drop(fs::remove_file(path)))
}

/// Replaces a file on the volume, so that a power cut or a full disk leaves the old or the new content.
/// Only one caller at a time may write to a folder.
pub(crate) fn replace_synced(path: &Path, content: &[u8]) -> Result<()> {
    let folder = path.parent().context("the file has no folder")?;
    if !folder.exists() {
        fs::create_dir_all(folder)?;
        File::open(folder.join(".."))?.sync_all()?;
    }
    let temporary = folder.join(TEMPORARY);
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    Ok(File::open(folder)?.sync_all()?)
}

fn read(path: &Path) -> Content {
    fs::read(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))
}
