//! Keeps a broker from starting on a blank volume, on which it would give the offsets of lost records to new ones.

use std::fs;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use rivven_contract::volume_check::BLANK_VOLUME;

/// Returns the exit code if the file `expectation` says that the volume has had records, and the volume has no
/// partition. What cannot be read is unknown, and lets the broker start.
pub(crate) fn refuse(data: &Path, expectation: Option<&Path>) -> Option<ExitCode> {
    let expects_records = fs::read_to_string(expectation?).ok()?.trim() == "true";
    if !expects_records || has_partition(data).ok()? {
        return None;
    }
    eprintln!(
        "error: {} is blank, although this cluster has had records; the status of the RivvenCluster says how to go on",
        data.display()
    );
    Some(ExitCode::from(BLANK_VOLUME))
}

fn has_partition(data: &Path) -> io::Result<bool> {
    for topic in fs::read_dir(data)? {
        let topic = topic?;
        // Only root can read `lost+found`, and no topic begins with a dot.
        let name = topic.file_name();
        if name == "lost+found" || name.to_string_lossy().starts_with('.') || !topic.path().is_dir()
        {
            continue;
        }
        for entry in fs::read_dir(topic.path())? {
            if entry?
                .file_name()
                .to_string_lossy()
                .starts_with("partition-")
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
