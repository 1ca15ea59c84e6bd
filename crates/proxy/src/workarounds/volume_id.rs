//! A random id on the broker's volume, by which a forwarder tells a restart from a rebuilt volume.
//!
//! The file is not synced, because losing it only makes forwarders close their connections.
//!
//! A volume snapshot contains the same file, so a forwarder does not notice when a snapshot is restored.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Result;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

use crate::{log, random};

const FILE: &str = "volume-id";
const DIGITS: usize = 32;

pub(super) struct VolumeId {
    folder: PathBuf,
    id: OnceCell<String>,
}

impl VolumeId {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            id: OnceCell::new(),
        }
    }

    /// Creates the id at its first use. After a failure, as on a full disk, the next call tries again.
    pub(super) async fn get(&self) -> Option<&str> {
        let folder = self.folder.clone();
        let load = || async { spawn_blocking(move || read_or_create(&folder)).await? };
        match self.id.get_or_try_init(load).await {
            Ok(id) => Some(id),
            Err(error) => {
                log::limited(format_args!(
                    "forwarders cannot hold new connections through a restart until {} can be read and written: {error}",
                    self.folder.join(FILE).display()
                ));
                None
            }
        }
    }
}

fn read_or_create(folder: &Path) -> Result<String> {
    let path = folder.join(FILE);
    match fs::read(&path) {
        Ok(id) if id.len() == DIGITS && id.iter().all(u8::is_ascii_hexdigit) => {
            Ok(String::from_utf8(id)?)
        }
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => {
            let id = format!("{:0DIGITS$x}", u128::from_be_bytes(random::bytes()?));
            fs::create_dir_all(folder)?;
            fs::write(path, &id)?;
            Ok(id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_id_is_given_out_only_if_it_is_saved_whole() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("proxy");
        fs::write(&folder, "a file is in the way").unwrap();
        let volume = VolumeId::new(&folder);
        assert_eq!(volume.get().await, None);

        fs::remove_file(&folder).unwrap();
        let id = volume.get().await.unwrap();
        assert_eq!(read_or_create(&folder).unwrap(), id);

        for torn in ["", &"\0".repeat(DIGITS)] {
            fs::write(folder.join(FILE), torn).unwrap();
            assert_ne!(read_or_create(&folder).unwrap(), torn);
        }
    }
}
