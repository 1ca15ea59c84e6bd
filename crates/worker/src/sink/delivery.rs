//! Tracks the progress of a batch's delivery across failed requests, so that a retry neither repeats a
//! record nor restarts the search for a rejected one.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;

use parking_lot::Mutex;
use rivven_broker_client::pack::Id;
use rivven_protocol::MessageData;

use crate::http::InternalError;

/// What the destination has done with a record.
enum Settlement {
    Accepted,
    Rejected { reason: String },
}

#[derive(Default)]
pub(crate) struct Delivery(Mutex<State>);

#[derive(Default)]
struct State {
    /// The records that need no further request.
    settled: HashMap<Id, Settlement>,
    /// The maximum number of records per request, set after a request was refused.
    limit: Option<usize>,
    /// The first record that may have caused the failure of the last write.
    suspect: Option<MessageData>,
    /// The paths of the objects that are stored.
    objects: HashSet<String>,
}

impl Delivery {
    pub(crate) fn next_request<'a>(
        &self,
        records: &'a [MessageData],
    ) -> Option<Vec<&'a MessageData>> {
        let state = self.0.lock();
        let pending = records
            .iter()
            .filter(|record| !state.settled.contains_key(&Id::of(record)));
        let request: Vec<_> = pending.take(state.limit.unwrap_or(usize::MAX)).collect();
        (!request.is_empty()).then_some(request)
    }

    pub(crate) fn accept(&self, record: &MessageData) {
        self.0
            .lock()
            .settled
            .insert(Id::of(record), Settlement::Accepted);
    }

    pub(crate) fn reject(&self, record: &MessageData, reason: &dyn Display) {
        let reason = reason.to_string();
        self.0
            .lock()
            .settled
            .insert(Id::of(record), Settlement::Rejected { reason });
    }

    /// Handles a refused request: halves the next request, or rejects the record if there was only one.
    pub(crate) fn split_or_reject(&self, records: &[&MessageData], reason: &dyn Display) {
        match records {
            [record] => self.reject(record, reason),
            _ => self.0.lock().limit = Some((records.len() / 2).max(1)),
        }
    }

    /// Handles a failed request. If a record may be the cause, halves the next request, or notes the
    /// record if there was only one.
    pub(crate) fn fail(&self, records: &[&MessageData], error: &anyhow::Error) {
        match records {
            _ if !error.is::<InternalError>() => {}
            [record] => {
                self.0
                    .lock()
                    .suspect
                    .get_or_insert_with(|| (*record).clone());
            }
            _ => self.split_or_reject(records, error),
        }
    }

    pub(crate) fn take_suspect(&self) -> Option<MessageData> {
        self.0.lock().suspect.take()
    }

    pub(crate) fn add_object(&self, path: String) {
        self.0.lock().objects.insert(path);
    }

    pub(crate) fn has_object(&self, path: &str) -> bool {
        self.0.lock().objects.contains(path)
    }

    /// Doubles the size of the next request, after one was accepted.
    pub(crate) fn grow_requests(&self) {
        if let Some(limit) = &mut self.0.lock().limit {
            *limit = limit.saturating_mul(2);
        }
    }

    /// How many records are accepted or rejected, or how many objects are stored.
    pub(crate) fn settled(&self) -> usize {
        let state = self.0.lock();
        state.settled.len() + state.objects.len()
    }

    /// Why a record was rejected, if it was.
    pub(crate) fn reason(&self, record: &MessageData) -> Option<String> {
        match self.0.lock().settled.get(&Id::of(record))? {
            Settlement::Accepted => None,
            Settlement::Rejected { reason } => Some(reason.clone()),
        }
    }
}
