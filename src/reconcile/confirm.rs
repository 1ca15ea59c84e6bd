//! Observes an object again from the API server, before a step that a stale cache must not cause.

use kube::ResourceExt;

use super::reconciler::Reconciler;
use super::run::Run;
use super::unreadable::observe_or_wait;
use super::{meta, orphaning, records};
use crate::k8s::caches::lists::{Purpose, Unconfirmed};
use crate::k8s::key::ObjectKey;
use crate::memory::Memory;

/// Returns true while the caches lack what the last live read of an object has found. Decisions from both would
/// overwrite each other's status without end.
pub(super) fn are_caches_behind(memory: &Memory, uid: &str) -> bool {
    let is_behind = memory.get(uid, |state| {
        state.stale_objects.retain(|is_stale| is_stale());
        Some(!state.stale_objects.is_empty())
    });
    is_behind.unwrap_or(false)
}

/// Returns the confirmed observation, and gives the run the current object. `None`: that is gone, malformed
/// or newly deleted, which its watch will report.
pub(super) async fn observe_live<K: Reconciler>(
    run: &mut Run<'_, K>,
) -> Result<Option<K::View>, Unconfirmed> {
    let observer = &run.ctx.observer;
    let read = observer.live_read(ObjectKey::of(&run.object), Purpose::Step);
    let mut ctx = run.ctx.clone();
    ctx.observer = observer.through(&read);
    // This observation only tells what to read.
    run.object
        .observe(&ctx, meta::observe(run.ctx, &run.object, run.phase))
        .await?;
    read.fetch().await?;

    let mut object = match observer.reader.latest(&run.object).await? {
        Some(live) if orphaning::is_unreported(run.object.meta(), live.meta()) => return Ok(None),
        Some(live) if live.uid() == run.object.uid() => live,
        None if run.is_malformed => run.object.clone(),
        _ => return Ok(None),
    };
    // Whatever must be written back came with a watch event, and so gets its own reconcile.
    records::update(run.ctx, &mut object);
    let phase = if object.phase() == run.object.phase() {
        run.phase
    } else {
        object.phase()
    };
    let observation = loop {
        orphaning::check(&ctx.observer, &object);
        let meta = meta::observe(run.ctx, &object, phase);
        let observation = observe_or_wait(&ctx, &object, meta).await?;
        if !read.fetch().await? {
            break observation;
        }
    };
    let stale = read.stale_objects();
    observer.memory.update(ObjectKey::of(&object).uid, |state| {
        state.stale_objects = stale;
    });
    drop(read);
    run.object = object;
    run.phase = phase;
    Ok(Some(observation))
}
