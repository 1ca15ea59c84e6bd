//! Compresses with encoders that are used again.
//!
//! An encoder has some 300 KiB of aligned memory, which glibc does not reuse once it is freed. With an
//! encoder for each file, a backup of a thousand partitions would exceed the limit of its pod.

use std::io::{Result, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use flate2::Compression;
use flate2::write::DeflateEncoder;

type Encoders = Vec<(u32, DeflateEncoder<Vec<u8>>)>;

/// The encoders that no thread uses, each with its level.
fn idle() -> MutexGuard<'static, Encoders> {
    static IDLE: Mutex<Encoders> = Mutex::new(Vec::new());
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn take_idle(level: u32) -> Option<DeflateEncoder<Vec<u8>>> {
    let mut idle = idle();
    let position = idle.iter().position(|(its_level, _)| *its_level == level)?;
    Some(idle.swap_remove(position).1)
}

/// Appends a whole deflate stream of these bytes.
pub(crate) fn append(to: &mut Vec<u8>, bytes: &[u8], level: u32) -> Result<()> {
    let mut encoder = take_idle(level)
        .unwrap_or_else(|| DeflateEncoder::new(Vec::new(), Compression::new(level)));
    *encoder.get_mut() = std::mem::take(to);
    encoder.write_all(bytes)?;
    *to = encoder.reset(Vec::new())?;
    idle().push((level, encoder));
    Ok(())
}
