//! The files that a command would otherwise fetch several times.

use std::collections::HashMap;

use bytes::Bytes;

/// The memory that an entry takes besides its content.
const OVERHEAD: usize = 256;

/// Keeps the first files that it is given. Commands read files in the same order each time, so
/// replacing the oldest would discard each file just before its next use.
#[derive(Default)]
pub(super) struct Cache {
    free: usize,
    files: HashMap<String, Bytes>,
}

impl Cache {
    pub fn new(bytes: usize) -> Self {
        Self {
            free: bytes,
            files: HashMap::new(),
        }
    }

    pub fn get(&self, path: &str) -> Option<Bytes> {
        self.files.get(path).cloned()
    }

    pub fn add(&mut self, path: &str, content: &[u8]) {
        self.remove(path);
        if let Some(free) = self.free.checked_sub(content.len() + OVERHEAD) {
            self.free = free;
            // A copy, because a response can keep a much larger buffer alive.
            self.files
                .insert(path.to_owned(), Bytes::copy_from_slice(content));
        }
    }

    pub fn remove(&mut self, path: &str) {
        self.free += self.files.remove(path).map_or(0, |it| it.len() + OVERHEAD);
    }
}
