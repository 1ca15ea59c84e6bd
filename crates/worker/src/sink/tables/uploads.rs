//! The objects that are being stored, and that no index lists yet.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Weak};

use object_store::path::Path;

use super::addition::Addition;
use super::folder::Folder;
use crate::sink::destination::Batch;

/// By the folder of their table. They count only while their batch exists, because it is read again
/// after a failure.
#[derive(Default)]
pub(super) struct Uploads(BTreeMap<Path, Vec<Upload>>);

struct Upload {
    batch: Weak<Batch>,
    addition: Arc<Addition>,
}

impl Upload {
    fn is_of(&self, batch: &Batch) -> bool {
        std::ptr::eq(self.batch.as_ptr(), batch)
    }
}

impl Uploads {
    pub(super) fn add(&mut self, batch: &Arc<Batch>, addition: Addition) {
        let uploads = self.0.entry(addition.folder.clone()).or_default();
        uploads.retain(|it| {
            it.batch.strong_count() > 0 && !(it.is_of(batch) && it.addition.name == addition.name)
        });
        uploads.push(Upload {
            batch: Arc::downgrade(batch),
            addition: addition.into(),
        });
    }

    pub(super) fn of(&self, batch: &Batch) -> Vec<(Path, Vec<Arc<Addition>>)> {
        let tables = self.0.iter().filter_map(|(folder, uploads)| {
            let uploads = uploads.iter().filter(|it| it.is_of(batch));
            let additions: Vec<_> = uploads.map(|it| it.addition.clone()).collect();
            (!additions.is_empty()).then(|| (folder.clone(), additions))
        });
        tables.collect()
    }

    pub(super) fn remove(&mut self, batch: &Batch, table: &Path) {
        let mut uploads = self.0.remove(table).unwrap_or_default();
        uploads.retain(|it| !it.is_of(batch));
        if !uploads.is_empty() {
            self.0.insert(table.clone(), uploads);
        }
    }

    pub(super) fn names(&self, table: &Folder) -> HashSet<String> {
        let uploads = self.0.get(&table.path).into_iter().flatten();
        let uploads = uploads.filter(|it| it.batch.strong_count() > 0);
        uploads.map(|it| it.addition.name.clone()).collect()
    }
}
