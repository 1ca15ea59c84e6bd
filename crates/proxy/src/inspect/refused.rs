//! Tells transactions of the records that are refused before they reach the workarounds. A transaction
//! could otherwise commit without them.

use std::io;

use anyhow::{Result, bail};

use super::decode::{self, HEAD, Head, TAIL};
use crate::access::{Identity, Need};
use crate::budget::in_time;
use crate::frames::{Frames, Stream};
use crate::workarounds::{Records, Workarounds};

/// Call its methods before the client gets the refusal, because the commit may follow on another connection.
pub(super) struct Refused<'a> {
    pub(super) identity: &'a Identity<'a>,
    pub(super) workarounds: Option<&'a Workarounds>,
}

impl Refused<'_> {
    /// For a request that has been read to its end.
    pub(super) async fn records(&self, records: &Records) {
        // Nobody may block the transaction of another user.
        if let Some((workarounds, sequence)) = self.workarounds.zip(records.sequence)
            && self
                .identity
                .caller()
                .may(Need::ProducerId(sequence.producer))
        {
            workarounds.note_refusal(records, sequence).await;
        }
    }

    /// For a frame of which nothing is consumed. Reads it to its end, where the producer's id is.
    pub(super) async fn unread(&self, client: &mut Frames<impl Stream>) -> Result<()> {
        let is_needed = self
            .workarounds
            .is_some_and(Workarounds::has_open_transactions);
        if !is_needed || self.identity.caller().must_log_in() {
            return Ok(());
        }
        if decode::has_producer(in_time(client.fill(HEAD)).await?) {
            match skip_records(client).await {
                Ok(records) => self.records(&records).await,
                Err(error) if error.is::<io::Error>() => return Err(error),
                Err(_) => self.malformed(),
            }
        }
        Ok(())
    }

    /// For a request whose producer id cannot be read.
    pub(super) fn malformed(&self) {
        if let Some(workarounds) = self.workarounds {
            workarounds.note_malformed(&self.identity.caller().name_or_address());
        }
    }
}

async fn skip_records(client: &mut Frames<impl Stream>) -> Result<Records> {
    let Head::Publish(mut publish) = decode::head(client.buffered())? else {
        bail!("the request has no records");
    };
    loop {
        let passed = publish.scan(client.buffered(), client.remaining())?;
        client.consume(passed);
        if publish.is_at_tail() {
            in_time(client.fill(TAIL)).await?;
            publish.tail(client.buffered_mut())?;
            return Ok(publish.records);
        }
        in_time(client.read()).await?;
    }
}
