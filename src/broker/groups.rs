//! How far consumer groups are behind.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::admin::GroupEntry;
use super::error::Error;
use super::remembered::{ANSWER_COUNTS, Remembered, retry};

/// Of how many groups it is kept how far they are behind: any client can make one.
const MOST: usize = 1000;
/// How long the name of a group may be, in bytes, as the protocol has it.
const NAME_LIMIT: usize = rivven_protocol::MAX_NAME_LEN;

/// A group and the topics of which it is asked, as members of one group may read different ones.
type Reader = (String, Vec<String>);

/// The consumer groups of one broker.
#[derive(Default)]
pub(super) struct Groups {
    asked: tokio::sync::Mutex<HashMap<Reader, Remembered<Option<u64>>>>,
    /// All groups, as the last listing of topics told.
    shown: Mutex<Arc<[(String, u64)]>>,
}

impl Groups {
    /// How many records of these topics a group has yet to read. The broker is asked when the last
    /// answer is old.
    pub(super) async fn lag<F>(
        &self,
        container_id: &str,
        group: &str,
        topics: &[String],
        ask: impl FnOnce() -> F,
    ) -> Option<u64>
    where
        F: Future<Output = Result<Option<u64>, Error>>,
    {
        let mut asked = self.asked.lock().await;
        asked.retain(|_, answer| answer.container_id == container_id && answer.counts());
        let reader = (group.to_owned(), topics.to_vec());
        if let Some(remembered) = asked.get(&reader) {
            return remembered.answer;
        }
        let (lag, counts_for) = ask()
            .await
            .map_or_else(|_| (None, retry(0)), |lag| (lag, ANSWER_COUNTS));
        asked.insert(reader, Remembered::answer(container_id, lag, counts_for));
        lag
    }

    /// Notes what a listing told, the groups first that are furthest behind.
    pub(super) fn show(&self, groups: &[GroupEntry]) {
        let groups = groups
            .iter()
            .filter(|group| group.group_id.len() <= NAME_LIMIT);
        let mut lags: Vec<_> = groups
            .map(|group| (group.group_id.clone(), group.total_lag))
            .collect();
        lags.sort_by(|(one, least), (other, most)| most.cmp(least).then_with(|| one.cmp(other)));
        lags.truncate(MOST);
        *self.shown.lock() = lags.into();
    }

    pub(super) fn shown(&self) -> Arc<[(String, u64)]> {
        Arc::clone(&self.shown.lock())
    }
}
