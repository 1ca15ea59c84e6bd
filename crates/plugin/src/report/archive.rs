//! Packs text files into a zip archive.

use std::fs::OpenOptions;
use std::io::{Error, Write, sink};
use std::path::Path;

use chrono::{DateTime, Utc};
use miniz_oxide::deflate::compress_to_vec;
use rawzip::time::UtcDateTime;
use rawzip::{CompressionMethod, ZipArchiveWriter};

/// The default compression level of `zip`.
const LEVEL: u8 = 6;

/// Packs `files`, given as name and content, into an archive under `folder`.
pub fn packed(
    folder: &str,
    files: &[(String, String)],
    made: DateTime<Utc>,
) -> Result<Vec<u8>, Error> {
    let mut archive = ZipArchiveWriter::new(Vec::new());
    for (name, text) in files {
        let file = archive
            .new_file(format!("{folder}/{name}"))
            .compression_method(CompressionMethod::DEFLATE);
        let dated = file.last_modified(UtcDateTime::from_unix(made.timestamp()));
        let (mut entry, config) = dated.start().map_err(Error::other)?;
        // The size and checksum refer to the uncompressed text.
        let mut measure = config.wrap(sink());
        measure.write_all(text.as_bytes())?;
        let (_, measured) = measure.finish().map_err(Error::other)?;
        entry.write_all(&compress_to_vec(text.as_bytes(), LEVEL))?;
        entry.finish(measured).map_err(Error::other)?;
    }
    archive.finish().map_err(Error::other)
}

/// Creates a file that only its owner can read. Fails if the file exists.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)?.write_all(bytes)
}
