//! A sink whose `prefix` or `index` has surrounding white space or a byte-order mark.
//!
//! Buckets and search clusters accept such a name. If it has data, its readers would silently get nothing new
//! after a switch to the trimmed name. So the sink asks the destination before it chooses.

use anyhow::{Context as _, Result};
use async_trait::async_trait;
use tokio::sync::OnceCell;

use super::runner::Sink;
use crate::connector::Connector;
use crate::context::Context;
use crate::error::Failure;

pub(super) struct Untrimmed {
    setting: &'static str,
    as_given: Sink,
    trimmed: Sink,
    is_in_use: OnceCell<bool>,
}

impl Untrimmed {
    pub(super) fn new(setting: &'static str, as_given: Sink, trimmed: Sink) -> Self {
        Self {
            setting,
            as_given,
            trimmed,
            is_in_use: OnceCell::new(),
        }
    }

    fn sink(&self, is_in_use: bool) -> &Sink {
        if is_in_use {
            &self.as_given
        } else {
            &self.trimmed
        }
    }
}

#[async_trait]
impl Connector for Untrimmed {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        let check = || self.as_given.destination.may_be_in_use();
        let check = self.is_in_use.get_or_try_init(check);
        let is_in_use = context.stop.run_until_cancelled(check).await;
        let is_in_use = *is_in_use.ok_or(Failure::Shutdown)??;
        if is_in_use {
            let warning = format!(
                "{} begins or ends with white space or a byte-order mark, which the sink keeps, because that name may have data: remove it from the setting, and move the data or deliver the topics again",
                self.setting
            );
            context.status.set_warning("NameUntrimmed", Some(&warning));
        }
        self.sink(is_in_use).run(context).await
    }

    async fn monitor(&self, context: &Context) -> Result<()> {
        let is_in_use = self.is_in_use.get().context("the sink has not started")?;
        self.sink(*is_in_use).monitor(context).await
    }

    fn warnings(&self, context: &Context) -> Vec<String> {
        self.trimmed.warnings(context)
    }
}
