//! Reproducible archives, which record no owner, host or time.

use std::io::{Read, Write};

use anyhow::Result;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use tar::EntryType;

/// An archive entry: name, permissions and content. A folder's name ends with a slash.
pub(super) type File = (String, u32, Vec<u8>);

pub(super) fn tar(files: &[File]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, mode, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(*mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        if name.ends_with('/') {
            header.set_entry_type(EntryType::Directory);
        }
        archive.append_data(&mut header, name, content.as_slice())?;
    }
    Ok(archive.into_inner()?)
}

pub(super) fn gzip(content: &[u8]) -> Result<Vec<u8>> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(content)?;
    Ok(packed.finish()?)
}

/// Returns the files of a compressed archive, without their timestamps and permissions.
pub(super) fn unpack(packed: &[u8]) -> Result<Vec<File>> {
    untar(GzDecoder::new(packed))
}

pub(super) fn untar(content: impl Read) -> Result<Vec<File>> {
    let mut archive = tar::Archive::new(content);
    let mut files = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.display().to_string();
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        files.push((name, 0o644, content));
    }
    Ok(files)
}

pub(super) fn sha256(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}
