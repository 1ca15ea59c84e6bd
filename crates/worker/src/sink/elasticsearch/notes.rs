//! Reads and writes the notes about tables. They are in the index of deleted rows, which no reader searches.

use anyhow::{Result, bail};

use super::bulk::{self, Action, Operation, Outcome};
use super::change::{Fields, Note, Table};
use super::cluster::Cluster;
use super::stamps::{self, Stamp};
use super::state::State;

/// The notes of one table, as they were when they were read.
pub(super) struct Notes<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) table: &'a Table,
    state: State,
}

impl<'a> Notes<'a> {
    pub(super) async fn read(cluster: &'a Cluster, table: &'a Table) -> Result<Self> {
        let addresses = Note::ALL.map(|note| table.address(note));
        let found = stamps::read(cluster, addresses.into()).await?;
        Ok(Self {
            cluster,
            table,
            state: State(found.documents),
        })
    }

    pub(super) fn get(&self, note: Note) -> Option<&Stamp> {
        let stored = self.state.0.get(&self.table.address(note));
        stored.map(|it| &it.stamp)
    }

    /// Empty if there is no such note.
    pub(super) fn order(&self, note: Note) -> &str {
        self.state.order(&self.table.address(note))
    }

    /// Fails if the note has changed since it was read.
    pub(super) async fn put(&self, note: Note, stamp: &Stamp) -> Result<()> {
        let address = self.table.address(note);
        // Otherwise the write could create the index without the mapping by which notes are found.
        stamps::prepare(self.cluster, &address.index).await?;
        self.write(self.state.put(address, &Fields::new(), stamp)?)
            .await
    }

    pub(super) async fn delete(&self, note: Note) -> Result<()> {
        let address = self.table.address(note);
        let version = self.state.0.get(&address).map(|it| it.version);
        self.write(Operation {
            action: Action::Delete,
            index: address.index,
            id: address.id,
            version,
            source: None,
        })
        .await
    }

    async fn write(&self, operation: Operation) -> Result<()> {
        let outcomes = bulk::write(self.cluster, std::slice::from_ref(&operation)).await?;
        match outcomes.ok().and_then(|mut outcomes| outcomes.pop()) {
            Some(Outcome::Done) => Ok(()),
            Some(Outcome::Failed(error)) => Err(error),
            _ => bail!(
                "cannot store the state of the table {}: check the index {}",
                self.table.name,
                operation.index
            ),
        }
    }
}
