//! Tracks the progress of `postgres-cdc`, and checks that the replication slot can resume there.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use super::catalog::Captured;
use super::config::Config;
use super::connection::{Connection, Purpose};
use super::description::TableRef;
use super::pgoutput::Lsn;
use super::server::{self, Identity, Server};
use super::slot::{self, Slot};
use super::window::{Signature, Window, is_from_window};
use crate::connector::Context;
use crate::lock::Lock;
use crate::source::checkpoint::Start;
use crate::source::checkpoint::{Checkpoint, Checkpoints, Gap, Traces};
use crate::source::event::Generation;
use crate::source::publisher::Publisher;
use crate::source::roster::Stored;
use crate::source::tail::Tail;

/// Older worker versions wrote neither `position` nor `server`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    has_slot: bool,
    /// The OIDs of the tables that were copied at least once.
    pub(crate) copied: BTreeSet<u32>,
    #[serde(default)]
    pub(crate) copies: Stored,
    /// How older worker versions noted the copies that the user had requested.
    #[serde(default, skip_serializing)]
    pub(crate) requested: BTreeSet<String>,
    /// The OIDs of the excluded tables, each with its entry in `exclude_tables`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) excluded: BTreeSet<TableRef>,
    /// The end of the last transaction or copy that had records. Other transactions do not move
    /// it, so that an idle source writes no checkpoints.
    pub(crate) position: Option<Lsn>,
    server: Option<Identity>,
    /// Records show the WAL up to here. That is after `position` within a transaction, and when a copy
    /// has read rows ahead of the stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shown: Option<Lsn>,
    /// The tables for which the stream has a wrong name, so that they lack changes or get foreign ones.
    /// A new stream has the right names, and could not find that out.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) misnamed: BTreeSet<String>,
}

/// A position that can be compared across starts from scratch, which may be on another server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GenerationLsn {
    generation: Generation,
    lsn: Lsn,
}

/// The state that is kept when the source restarts within the process.
#[derive(Default)]
pub(crate) struct Shared {
    published: AtomicU64,
    /// [`State::shown`] with its generation, including what no checkpoint has.
    shown: Lock<Option<GenerationLsn>>,
}

impl Shared {
    /// At the last check, the broker had every change before this position.
    pub(crate) fn published(&self) -> Lsn {
        Lsn(self.published.load(Ordering::Relaxed))
    }
}

pub(crate) struct Progress<'a> {
    pub(crate) store: Checkpoints<'a, State>,
    shared: &'a Shared,
    window: Window,
    pub(crate) current: Checkpoint<State>,
    /// Every transaction before this position has been pushed to the publisher.
    pub(crate) pushed: Lsn,
}

impl<'a> Progress<'a> {
    /// Loads a checkpoint, and makes sure that the slot exists.
    pub(crate) async fn load(
        shared: &'a Shared,
        context: &Context,
        config: &Config,
        mut store: Checkpoints<'a, State>,
        tables: &[Captured],
        connection: &mut Connection,
        publisher: &mut Publisher,
    ) -> Result<Self> {
        let slot = slot::find_unused(connection, config).await?;
        if slot
            .as_ref()
            .is_some_and(|slot| slot.lacks_failover && !slot.is_lost)
        {
            slot::allow_failover(config).await;
        }
        let server = Server::inspect(config).await?;
        let traces = match &slot {
            Some(slot) if slot.confirmed.is_some_and(is_from_window) => Traces::Certain,
            Some(_) => Traces::Possible,
            None => Traces::None,
        };
        let topic = |it: &Captured| (it.rule.name(), it.topic.clone());
        let topics = tables.iter().map(topic).collect();
        let confirmed = confirmed(slot);
        let fit = |checkpoint: &Checkpoint<State>, is_rebuilt, tail: &Tail| {
            fit(
                checkpoint,
                shown(checkpoint, shared, tail, &server),
                is_rebuilt,
                &server,
                &config.slot_name,
                confirmed,
            )
        };
        let (Start::Resume(mut current) | Start::Fresh(mut current)) =
            store.start(topics, traces, publisher, fit).await?;
        let confirmed = if let Some(confirmed) = confirmed {
            confirmed
        } else {
            // Save first, or after a kill the new slot would seem to match a checkpoint without
            // position.
            store.abandon(publisher).await?;
            slot::create(connection, context, config, tables).await?;
            self::confirmed(slot::find(connection, config).await?)
                .context("the new slot is gone: check who drops it")?
        };
        current.state.has_slot = true;
        current.state.server = Some(server.identity);
        let position = *current.state.position.get_or_insert(confirmed);
        // The WAL kept for replay must stay below the limit at which the server invalidates the slot.
        let allowed = slot::keep_limit(connection).await?.unwrap_or(u64::MAX) / 2;
        let mut window = Window::new(
            Duration::from_secs(config.replay_window_secs),
            config.replay_bytes().min(allowed),
            confirmed,
        );
        window.add(position);
        Ok(Self {
            store,
            shared,
            window,
            current,
            pushed: position.max(confirmed),
        })
    }

    /// Notes that the next records depend on the WAL before `end`, which a later server must have too.
    pub(crate) fn show(&mut self, end: Lsn) {
        if self.current.state.shown < Some(end) {
            self.current.state.shown = Some(end);
            let mut remembered = self.shared.shown.lock();
            *remembered = (*remembered).max(Some(GenerationLsn {
                generation: self.current.generation,
                lsn: end,
            }));
        }
    }

    /// Fails if a new connection leads to another server. The next start then examines that one.
    pub(crate) async fn check_server(&self, connection: &mut Connection) -> Result<()> {
        let (identity, end) = server::identify(connection).await?;
        ensure!(
            self.current.state.server == Some(identity) && end >= self.pushed,
            "the PostgreSQL server was replaced; the source checks whether changes are missing"
        );
        Ok(())
    }

    /// Fails if another client has moved or recreated the slot since [`Self::load`].
    pub(crate) async fn check_slot(&self, config: &Config) -> Result<()> {
        let mut connection = Connection::open(config, Purpose::Queries).await?;
        let confirmed = confirmed(slot::find(&mut connection, config).await?);
        ensure!(
            confirmed.is_some_and(|confirmed| confirmed <= self.pushed),
            "the slot {} was moved or created again; the source checks whether changes are missing",
            config.slot_name
        );
        connection.close().await
    }

    pub(crate) async fn save(&mut self, publisher: &mut Publisher) -> Result<()> {
        if self.store.save(&mut self.current, publisher).await?
            && let Some(position) = self.current.state.position
        {
            self.window.add(position);
        }
        self.shared
            .published
            .store(self.pushed.0, Ordering::Relaxed);
        Ok(())
    }

    /// The position to confirm, if there is a new one. Valid only right after [`Self::save`].
    pub(crate) fn confirm(&mut self) -> Option<Lsn> {
        let signature = Signature::of(self.current.generation, self.current.state.position?);
        self.window.advance(self.pushed, signature)
    }
}

/// The position of a slot that can still be read.
fn confirmed(slot: Option<Slot>) -> Option<Lsn> {
    slot.filter(|slot| !slot.is_lost)?.confirmed
}

/// How far the records of a checkpoint, and those after it, show the WAL.
fn shown(
    checkpoint: &Checkpoint<State>,
    shared: &Shared,
    tail: &Tail,
    server: &Server,
) -> Option<Lsn> {
    let remembered = shared
        .shown
        .lock()
        .filter(|it| it.generation == checkpoint.generation)
        .map(|it| it.lsn);
    // Without a failover, a higher position can only be that of another source with the same tables.
    let has_failed_over = checkpoint.state.server.as_ref() != Some(&server.identity);
    let prefix = checkpoint.generation.position(&"");
    let end = |position: &String| Lsn::parse(position.strip_prefix(&prefix)?).map(Lsn::next);
    let published = tail
        .positions
        .values()
        .filter_map(end)
        .max()
        .filter(|_| has_failed_over);
    checkpoint.state.shown.max(remembered).max(published)
}

fn fit(
    checkpoint: &Checkpoint<State>,
    shown: Option<Lsn>,
    is_rebuilt: bool,
    server: &Server,
    slot: &str,
    confirmed: Option<Lsn>,
) -> Option<Gap> {
    let loss = |reason: &str| Some(Gap::Loss(reason.to_owned()));
    let state = &checkpoint.state;
    if !state.has_slot {
        return Some(Gap::StartingOver);
    }
    let Some(confirmed) = confirmed else {
        return loss(&format!("the slot {slot} was dropped or invalidated"));
    };
    let Some((position, origin)) = state.position.zip(state.server.as_ref()) else {
        // Older worker versions confirmed each change at once, and saved no position to compare with.
        return if is_rebuilt || is_from_window(confirmed) {
            loss("the broker is back at an earlier state")
        } else {
            None
        };
    };
    if !server.continues(origin, position) {
        return loss("the database is another one, or back at an earlier state");
    }
    if shown.is_some_and(|shown| !server.continues(origin, shown)) {
        return loss(
            "the database lacks changes that were published, as after a failover to a standby that was behind",
        );
    }
    if confirmed > position && !Signature::of(checkpoint.generation, position).is_on(confirmed) {
        return loss(&format!(
            "the slot {slot} is ahead of the checkpoint (after a restore of the broker, or a new slot)"
        ));
    }
    None
}
