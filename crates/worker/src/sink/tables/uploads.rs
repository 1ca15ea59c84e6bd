//! The objects that are being stored, and that no index lists yet.
//!
//! A merge deletes unlisted objects, and must spare these.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Weak};

use object_store::path::Path;

use super::folder::Folder;
use super::new_object::NewObject;
use crate::sink::destination::Batch;

/// The uploads, by the folder of their table. One counts only while its batch exists, because a dropped batch
/// is read and uploaded again.
#[derive(Default)]
pub(super) struct Uploads(BTreeMap<Path, Vec<Upload>>);

struct Upload {
    batch: Weak<Batch>,
    new_object: Arc<NewObject>,
}

impl Upload {
    fn belongs_to(&self, batch: &Batch) -> bool {
        std::ptr::eq(self.batch.as_ptr(), batch)
    }
}

impl Uploads {
    pub(super) fn add(&mut self, batch: &Arc<Batch>, new_object: NewObject) {
        let uploads = self.0.entry(new_object.folder.clone()).or_default();
        uploads.retain(|it| {
            it.batch.strong_count() > 0
                && !(it.belongs_to(batch) && it.new_object.name == new_object.name)
        });
        uploads.push(Upload {
            batch: Arc::downgrade(batch),
            new_object: new_object.into(),
        });
    }

    pub(super) fn for_batch(&self, batch: &Batch) -> Vec<(Path, Vec<Arc<NewObject>>)> {
        let tables = self.0.iter().filter_map(|(folder, uploads)| {
            let uploads = uploads.iter().filter(|it| it.belongs_to(batch));
            let new_objects: Vec<_> = uploads.map(|it| it.new_object.clone()).collect();
            (!new_objects.is_empty()).then(|| (folder.clone(), new_objects))
        });
        tables.collect()
    }

    pub(super) fn remove(&mut self, batch: &Batch, table: &Path) {
        let mut uploads = self.0.remove(table).unwrap_or_default();
        uploads.retain(|it| !it.belongs_to(batch));
        if !uploads.is_empty() {
            self.0.insert(table.clone(), uploads);
        }
    }

    pub(super) fn names(&self, table: &Folder) -> HashSet<String> {
        let uploads = self.0.get(&table.path).into_iter().flatten();
        let uploads = uploads.filter(|it| it.batch.strong_count() > 0);
        uploads.map(|it| it.new_object.name.clone()).collect()
    }
}
