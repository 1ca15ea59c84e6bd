//! The objects that were unpacked last. One reconcile asks for a broker's pod many times, and so
//! does each of its topics.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::packed::Packed;

/// Enough for the clusters and topics that are reconciled at once.
const CAPACITY: usize = 48;
/// Objects with more JSON than this are not kept, because users can make them large.
const MAX_BYTES: usize = 32 << 10;

/// A changed object is another `Packed`, so no entry can be stale.
type Entry<K> = (Arc<Packed<K>>, Arc<K>);

/// The entry that was used last comes first.
pub(super) struct Recent<K>(Mutex<VecDeque<Entry<K>>>);

impl<K> Recent<K> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    pub(super) fn unpack(&self, packed: Arc<Packed<K>>, parse: fn(&Packed<K>) -> K) -> Arc<K> {
        if packed.unpacked_bytes() > MAX_BYTES {
            return Arc::new(parse(&packed));
        }
        let mut entries = self.0.lock();
        let position = entries.iter().position(|it| Arc::ptr_eq(&it.0, &packed));
        let known = position.and_then(|position| entries.remove(position));
        let object = known.map_or_else(|| Arc::new(parse(&packed)), |it| it.1);
        entries.truncate(CAPACITY - 1);
        entries.push_front((packed, Arc::clone(&object)));
        object
    }
}
