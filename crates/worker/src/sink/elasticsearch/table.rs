//! Keeps one document for each key. A change is written only if it is newer than what the index has,
//! so repeats, replays and the order of partitions do not matter.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Result, bail, ensure};
use rivven_protocol::MessageData;
use tokio::sync::Mutex;

use super::bulk::{self, Operation, Outcome};
use super::change::{Change, Effect};
use super::cluster::Cluster;
use super::conversions::{Conversions, ConversionsByIndex};
use super::field_types::FieldTypes;
use super::index::Template;
use super::notes::Notes;
use super::snapshots::WriteGuard;
use super::stamps::{self, Address};
use super::state::{State, addresses, row};
use super::unfinished::Unfinished;
use crate::sink::destination::Batch;

#[derive(Default)]
pub(super) struct Tables {
    /// The indices that are known to exist and to map the stamp.
    prepared: Mutex<HashSet<String>>,
    /// The conversions that each index asked for when its mapping was last read.
    conversions: Mutex<ConversionsByIndex>,
    field_types: Mutex<FieldTypes>,
}

/// The operations that apply one change.
struct Step<'a> {
    record: &'a MessageData,
    /// Older changes of the same key, which are superseded if this one succeeds.
    replaced: Vec<&'a MessageData>,
    operations: usize,
}

impl Tables {
    /// Sends one round of requests for `records`. Each call accepts or rejects at least one record, changes
    /// the next request, or fails, so the caller's loop ends. The caller must have applied or deferred their
    /// truncates.
    pub(super) async fn write(
        &self,
        cluster: &Cluster,
        template: &Template,
        batch: &Batch,
        records: &[&MessageData],
        guard: &mut WriteGuard<'_>,
    ) -> Result<()> {
        let topic = &batch.partition.topic;
        let delivery = &batch.delivery;
        let settled = delivery.settled();
        let mut changes = Vec::new();
        for record in records {
            let index = template.name(topic, record);
            match index.and_then(|index| Change::new(topic, record, index)) {
                Ok(change) if matches!(change.effect, Effect::Truncate) => delivery.accept(record),
                Ok(change) => changes.push(change),
                Err(reason) => delivery.reject(record, &reason),
            }
        }
        let state = self.read(cluster, &changes).await?;
        let mut conversions = self.conversions.lock().await;
        convert(cluster, &mut conversions, &mut changes).await?;
        self.map_fields(cluster, topic, &conversions, &changes, guard)
            .await?;
        let mut keys: BTreeMap<Address, Vec<&Change>> = BTreeMap::new();
        for change in &changes {
            if state.is_applied(change) {
                delivery.accept(change.record);
            } else {
                keys.entry(row(change)).or_default().push(change);
            }
        }
        let mut steps = Vec::new();
        let mut operations = Vec::new();
        for mut changes in keys.into_values() {
            changes.sort_by_key(|change| &change.stamp.order);
            let (replaced, change) = newest_complete(&changes);
            let own = state.operations(change)?;
            steps.push(Step {
                record: change.record,
                replaced: replaced.iter().map(|change| change.record).collect(),
                operations: own.len(),
            });
            operations.extend(own);
        }
        let sent: Vec<_> = steps.iter().map(|step| step.record).collect();
        let written = bulk::write(cluster, &operations).await;
        match written.inspect_err(|error| delivery.fail(&sent, error))? {
            Ok(outcomes) => {
                if reread_conversions(cluster, &mut conversions, &operations, &outcomes).await? {
                    // The next round finds the written changes applied, and converts the others anew.
                    return Ok(());
                }
                record_outcomes(batch, steps, outcomes)?;
            }
            Err(status) => {
                delivery.split_or_reject(&sent, &status);
                return Ok(());
            }
        }
        ensure!(
            delivery.settled() > settled,
            "documents changed while the sink wrote them: let only this sink write its tables to the index"
        );
        Ok(())
    }

    /// Maps the fields of new columns, and notes the tables whose types conflict.
    async fn map_fields(
        &self,
        cluster: &Cluster,
        topic: &str,
        conversions: &ConversionsByIndex,
        changes: &[Change<'_>],
        guard: &mut WriteGuard<'_>,
    ) -> Result<()> {
        let mut field_types = self.field_types.lock().await;
        for fit in field_types.map(cluster, conversions, changes).await? {
            let notes = Notes::read(cluster, &fit.table).await?;
            let unfinished = Unfinished {
                type_conflict: fit.conflict.clone(),
                ..Unfinished::of(&notes)?
            };
            unfinished.store(&notes, topic).await?;
            if !unfinished.is_empty() {
                guard.watch(&fit.table);
            }
            field_types.remember(fit);
        }
        Ok(())
    }

    /// Reads the stamps that these changes depend on, and first creates the indices that are new.
    async fn read(&self, cluster: &Cluster, changes: &[Change<'_>]) -> Result<State> {
        let addresses = addresses(changes);
        let mut prepared = self.prepared.lock().await;
        for Address { index, .. } in &addresses {
            if !prepared.contains(index) {
                stamps::prepare(cluster, index).await?;
                prepared.insert(index.clone());
            }
        }
        let found = stamps::read(cluster, addresses).await?;
        if let Some(index) = found.missing_index {
            prepared.remove(&index);
            self.conversions.lock().await.remove(&index);
            self.field_types.lock().await.forget(&index);
            bail!(
                "the index {index} was deleted, so the sink creates it again without the earlier rows: copy the tables again"
            );
        }
        Ok(State(found.documents))
    }
}

async fn convert(
    cluster: &Cluster,
    conversions: &mut ConversionsByIndex,
    changes: &mut [Change<'_>],
) -> Result<()> {
    for change in changes {
        let index = &change.index;
        if !conversions.contains_key(index) {
            conversions.insert(index.clone(), Conversions::read(cluster, index).await?);
        }
        conversions[index].apply(change);
    }
    Ok(())
}

/// Returns whether an index that has rejected a document now asks for other conversions. Otherwise a new
/// field in its mapping, or an alias switch, would cause dead letters until the worker restarts.
async fn reread_conversions(
    cluster: &Cluster,
    conversions: &mut ConversionsByIndex,
    operations: &[Operation],
    outcomes: &[Outcome],
) -> Result<bool> {
    let mut rejecting = HashSet::new();
    let mut has_changed = false;
    for (Operation { index, .. }, outcome) in operations.iter().zip(outcomes) {
        if matches!(outcome, Outcome::Rejected { .. })
            && rejecting.insert(index)
            && let Some(known) = conversions.get_mut(index)
        {
            let current = Conversions::read(cluster, index).await?;
            has_changed |= current != *known;
            *known = current;
        }
    }
    Ok(has_changed)
}

/// Returns the superseded changes of a key, and the change to write: the newest one that has every
/// column that the earlier ones have. So a row that changes often is written once.
fn newest_complete<'a, 'b>(
    changes: &'a [&'a Change<'b>],
) -> (&'a [&'a Change<'b>], &'a Change<'b>) {
    let mut chosen = 0;
    let mut always_missing = changes[0].stamp.missing.clone();
    for (number, change) in changes.iter().enumerate() {
        if change.stamp.missing.is_subset(&always_missing) {
            chosen = number;
        }
        always_missing.retain(|column| change.stamp.missing.contains(column));
    }
    (&changes[..chosen], changes[chosen])
}

fn record_outcomes(batch: &Batch, steps: Vec<Step>, outcomes: Vec<Outcome>) -> Result<()> {
    let mut outcomes = outcomes.into_iter();
    let mut failure = None;
    batch.delivery.grow_requests();
    for step in steps {
        let own: Vec<_> = outcomes.by_ref().take(step.operations).collect();
        match own.into_iter().find(|own| !matches!(own, Outcome::Done)) {
            None | Some(Outcome::Done) => {
                for record in step.replaced.into_iter().chain([step.record]) {
                    batch.delivery.accept(record);
                }
            }
            // The next request reads the document again.
            Some(Outcome::Conflict { .. }) => {}
            Some(Outcome::Rejected { reason, .. }) => batch.delivery.reject(step.record, &reason),
            Some(Outcome::Failed(error)) => {
                batch.delivery.fail(&[step.record], &error);
                failure = failure.or(Some(error));
            }
        }
    }
    failure.map_or(Ok(()), Err)
}
