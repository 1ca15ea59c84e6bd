//! What all sessions share, and how their requests end.

use std::sync::Arc;

use anyhow::Result;
use rivven_protocol::Response;

use super::answers::Advertised;
use super::topics::Topics;
use crate::access::{Identity, ProducerIds};
use crate::budget::Budget;
use crate::metrics::{Ending, Metrics};
use crate::quotas::{Quotas, Storage};
use crate::workarounds::{Page, Workarounds};

pub(crate) struct Inspector {
    pub(super) max_request_bytes: usize,
    pub(super) advertised: Option<Advertised>,
    pub(crate) metrics: Arc<Metrics>,
    pub(super) producers: ProducerIds,
    pub(super) topics: Topics,
    pub(super) requests: Budget,
    pub(super) answers: Budget,
    pub(super) workarounds: Arc<Workarounds>,
    /// `None` without logins.
    pub(super) quotas: Option<Arc<Quotas>>,
}

impl Inspector {
    pub(crate) fn new(
        max_request_bytes: usize,
        advertised: Option<Advertised>,
        metrics: Arc<Metrics>,
        workarounds: Arc<Workarounds>,
        quotas: Option<Arc<Quotas>>,
    ) -> Result<Self> {
        Ok(Self {
            max_request_bytes,
            advertised,
            metrics,
            workarounds,
            quotas,
            producers: ProducerIds::new()?,
            topics: Topics::default(),
            requests: Budget::in_proxy(),
            answers: Budget::in_proxy(),
        })
    }

    /// The limits of what guests store, unless the client is a restore. That brings back records which were
    /// acknowledged once, and a quota must not cost any of them.
    pub(super) fn storage(&self, identity: &Identity<'_>) -> Option<&Storage> {
        let quotas = self.quotas.as_ref()?;
        (!identity.caller().is_restore()).then_some(&quotas.storage)
    }
}

/// How a request ends.
pub(super) enum Outcome {
    /// The broker's answer has started, and goes to the client as it is.
    Relay,
    /// The broker's answer has started, and must be filtered or corrected.
    Rewrite,
    /// The proxy answers.
    Answer(Response),
    Page(Page),
    Invalid(anyhow::Error),
}

impl Outcome {
    /// Returns `None` if the broker's answer decides.
    pub(super) fn ending(&self) -> Option<Ending> {
        match self {
            Self::Relay | Self::Rewrite => None,
            Self::Answer(answer) | Self::Page(Page::Answer(answer)) => Some(Ending::of(answer)),
            Self::Page(_) => Some(Ending::OK),
            Self::Invalid(_) => Some(Ending::INVALID),
        }
    }
}
