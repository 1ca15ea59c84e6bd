//! XFS allocates space behind the end of a growing file, and takes it back when another write needs
//! it. So that space counts as free.
//!
//! The space is measured every one to ten seconds. If the result cannot be saved in `wal/.preallocated`, the
//! space counts as used.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rivven_contract::disk::PREALLOCATED;

/// Tells the trimmer how much space lies behind the ends of files, and returns whether it counts as free.
///
/// It does not if the trimmer cannot know of it. The trimmer would take the disk for full and stop, and
/// the broker's log would grow with each write that the proxy still admits.
pub(super) fn share(data: &Path, bytes: u64) -> bool {
    let path = data.join("wal").join(PREALLOCATED);
    let text = format!("{bytes:020}");
    // The trimmer ignores an old file, so only a zero needs no renewal.
    let is_current = || bytes == 0 && std::fs::read_to_string(&path).is_ok_and(|it| it == text);
    // The file is overwritten in place, which needs no space.
    let write = || {
        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)?;
        file.write_all_at(text.as_bytes(), 0)
    };
    is_xfs(data) && (is_current() || write().is_ok())
}

/// On other file systems, further blocks hold parity or metadata.
fn is_xfs(folder: &Path) -> bool {
    let magic = i128::from(u32::from_be_bytes(*b"XFSB"));
    rustix::fs::statfs(folder).is_ok_and(|it| i128::from(it.f_type) == magic)
}
