//! One buffer for all concurrent scrapes, so that slow readers cannot fill the memory.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use parking_lot::Mutex;

/// A reader that takes longer loses its text to the next scrape, which would otherwise get old figures.
const MAX_AGE: Duration = Duration::from_secs(10);
const CHUNK: usize = 16 << 10;

#[derive(Debug)]
struct Buffer {
    written: Instant,
    text: Mutex<Option<String>>,
}

/// The buffer is freed with its last reader.
#[derive(Debug, Default)]
pub(super) struct Scrapes(Mutex<Weak<Buffer>>);

/// The text of one scrape, in chunks.
pub(crate) struct Chunks {
    buffer: Arc<Buffer>,
    position: usize,
}

impl Scrapes {
    pub(super) fn join(
        &self,
        now: Instant,
        write: impl FnOnce() -> Result<String>,
    ) -> Result<Chunks> {
        let mut current = self.0.lock();
        if let Some(buffer) = current.upgrade() {
            if now < buffer.written + MAX_AGE {
                return Ok(Chunks {
                    buffer,
                    position: 0,
                });
            }
            *buffer.text.lock() = None;
        }
        let buffer = Arc::new(Buffer {
            written: now,
            text: Some(write()?).into(),
        });
        *current = Arc::downgrade(&buffer);
        Ok(Chunks {
            buffer,
            position: 0,
        })
    }
}

impl Iterator for Chunks {
    type Item = Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        let text = self.buffer.text.lock();
        let text = text.as_ref().context("the scrape took too long");
        let chunk = text.map(|text| {
            let chunk = text.as_bytes()[self.position..].chunks(CHUNK).next()?;
            self.position += chunk.len();
            Some(chunk.to_vec())
        });
        chunk.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_scrapes_share_a_text_until_it_is_old() {
        let (scrapes, now) = (Scrapes::default(), Instant::now());
        let join = |at, text: &str| scrapes.join(at, || Ok(text.to_owned())).unwrap();
        let read = |at, text| join(at, text).next().unwrap().unwrap();
        assert_eq!(read(now, "first"), b"first");
        let mut stalled = join(now, "second");
        assert_eq!(read(now, "third"), b"second");
        assert_eq!(read(now + MAX_AGE, "fourth"), b"fourth");
        assert!(stalled.next().unwrap().is_err());
    }
}
