//! Turns the changes of the stream into records.
//!
//! `pgoutput` *announces* a table in a `Relation` message, with its name and columns. Changes have only its
//! OID.

use std::collections::HashMap;

use anyhow::{Context as _, Result};
use postgres_protocol::message::backend::DataRowBody;

use super::connection::{LOCK_NOT_AVAILABLE, cells, sqlstate};
use super::description::{Description, describe};
use super::exclusions::LinkKind;
use super::extensions;
use super::logged_rule::effective_rule;
use super::login::LazyConnection;
use super::lookup::{Lookup, PAUSE};
use super::old_rows;
use super::pgoutput::{Lsn, Relation};
use super::tables::Tables;
use super::types::{self, KnownTypes};
use crate::error::{Failure, TableFailure};
use crate::source::event::Origin;
use crate::source::publisher::Publisher;
use crate::source::rule::{Rule, Visibility};
use crate::source::table::record_count;
use crate::source::table::{Cell, Change, Table};

pub(crate) const OUT_OF_ORDER: &str =
    "PostgreSQL sent a change without its table or transaction: report this bug";

/// What a change affects.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scope {
    Row,
    /// The change is a `TRUNCATE`.
    Table,
}

/// The transaction whose changes are arriving.
pub(crate) struct Transaction {
    pub(crate) origin: Origin,
    pub(crate) xid: u32,
    pub(crate) commit: Lsn,
}

/// With a deferrable key, the row that now has the key which a change has given up.
enum Successor {
    /// The key is not deferrable, or the change keeps it.
    Impossible,
    Absent,
    Found(DataRowBody),
}

/// A selected table, as it was when the changes were logged.
struct StreamedTable {
    name: String,
    relation: Relation,
    rule: Rule,
    table: Table,
    /// The table has a key, but records lack a part of it.
    hides_key: bool,
}

/// A table whose rows come from its partitions.
struct Partitioned {
    relation_lsn: Lsn,
    /// A later catalog snapshot has not found it among the captured tables, whatever its announced name is.
    is_ignored: bool,
}

pub(crate) struct Changes {
    /// A connection for the queries that some changes need.
    session: LazyConnection,
    types: KnownTypes,
    /// The last announcement of each table.
    relations: HashMap<u32, Relation>,
    last_relation: Option<u32>,
    partitioned: HashMap<u32, Partitioned>,
    /// The encoder of each table, by OID. It is `None` for a table that is published but not selected.
    streamed: HashMap<u32, Option<StreamedTable>>,
}

impl Changes {
    pub(crate) fn new(types: KnownTypes) -> Self {
        Self {
            session: LazyConnection::default(),
            types,
            relations: HashMap::new(),
            last_relation: None,
            partitioned: HashMap::new(),
            streamed: HashMap::new(),
        }
    }

    pub(crate) fn on_relation(&mut self, relation: Relation, tables: &mut Tables<'_>) {
        self.last_relation = Some(relation.oid);
        self.streamed.remove(&relation.oid);
        if let Some(table) = self.partitioned.get_mut(&relation.oid) {
            table.is_ignored = false;
            // The next catalog snapshot would find the right name, and miss the changes under the old one.
            let old = self.relations.get(&relation.oid);
            let name = format!("{}.{}", relation.schema, relation.name);
            if old.is_some_and(|old| old.schema != relation.schema || old.name != relation.name)
                && tables.baselines.contains_key(&name)
            {
                tables.invalidate_misnamed(&name);
            }
        }
        self.relations.insert(relation.oid, relation);
    }

    /// Takes the names of partitioned tables from the catalog snapshot that began at `catalog_lsn`.
    /// PostgreSQL does not announce their new name or schema, so their changes keep arriving under the old
    /// one.
    pub(crate) fn update_names(&mut self, catalog_lsn: Lsn, tables: &mut Tables<'_>) {
        for (oid, table) in &mut self.partitioned {
            // The stream's name is newer than the catalog's.
            if table.relation_lsn >= catalog_lsn {
                continue;
            }
            let Some(relation) = self.relations.get_mut(oid) else {
                continue;
            };
            let mut captured = tables.captured.iter();
            let Some((name, captured)) = captured.find(|(_, it)| it.description.oid == *oid) else {
                table.is_ignored = true;
                self.streamed.remove(oid);
                continue;
            };
            let current = &captured.description;
            let is_renamed = relation.schema != current.schema || relation.name != current.name;
            if std::mem::take(&mut table.is_ignored) || is_renamed {
                relation.schema.clone_from(&current.schema);
                relation.name.clone_from(&current.name);
                self.streamed.remove(oid);
                tables.invalidate_misnamed(&name.clone());
            }
        }
        // A name that was announced during the catalog snapshot may still be wrong.
        tables.progress.current.state.misnamed.clear();
        for (oid, _) in self.partitioned.iter().filter(|(_, it)| !it.is_ignored) {
            self.check_name(*oid, tables);
        }
    }

    fn check_name(&self, oid: u32, tables: &mut Tables<'_>) {
        if let Some(relation) = self.relations.get(&oid) {
            tables.note_misnamed(oid, &format!("{}.{}", relation.schema, relation.name));
        }
    }

    /// Makes the next change of each table look for its rule again.
    pub(crate) fn forget_rules(&mut self) {
        self.streamed.clear();
    }

    /// Call this before each change. Returns the name of the changed table, if it is selected.
    pub(crate) async fn prepare(
        &mut self,
        oid: u32,
        scope: Scope,
        position: Lsn,
        tables: &mut Tables<'_>,
    ) -> Result<Option<&str>> {
        if !self.streamed.contains_key(&oid)
            && let Some(relation) = self.relations.get(&oid).cloned()
        {
            // The rare branches are boxed, because each row would otherwise move their large futures.
            let streamed = Box::pin(self.resolve(relation, position, tables)).await?;
            self.streamed.insert(oid, streamed);
        }
        // A partition is announced right before its first row, which has the OID of its parent.
        let partition = self
            .last_relation
            .take()
            .filter(|it| scope == Scope::Row && *it != oid);
        if let Some(leaf) = partition {
            let table = Partitioned {
                relation_lsn: position,
                is_ignored: false,
            };
            self.partitioned.insert(oid, table);
            self.check_name(oid, tables);
            Box::pin(self.check_partition(oid, leaf, tables)).await?;
        }
        let streamed = self.streamed.get(&oid).context(OUT_OF_ORDER)?;
        if let Some((partition, streamed)) = partition.zip(streamed.as_ref())
            && let Some(baseline) = tables.baselines.get_mut(&streamed.name)
        {
            baseline.note_leaf(partition, position);
        }
        Ok(streamed.as_ref().map(|streamed| &*streamed.name))
    }

    /// Handles a row of `parent` in a partition that may be captured under another name.
    async fn check_partition(
        &mut self,
        parent: u32,
        leaf: u32,
        tables: &mut Tables<'_>,
    ) -> Result<()> {
        let exclusions = &mut tables.progress.current.state.exclusions;
        exclusions.note_partition(parent, leaf);
        let mut baselines = tables.baselines.iter();
        let Some((name, baseline)) =
            baselines.find(|(_, it)| it.oid != parent && it.has_leaf(leaf))
        else {
            return Ok(());
        };
        let (name, oid) = (name.clone(), baseline.oid);
        // The copy would otherwise publish an excluded parent's rows before the next catalog snapshot.
        if let Some(rule) = tables.captured.get(&name).map(|it| it.rule.clone()) {
            self.check_exclusion(oid, &rule, true, tables).await?;
        }
        let cause = "it was written to as a partition of another table";
        tables.registry.invalidate(&name, cause);
        Ok(())
    }

    /// Builds the encoder for a table, unless it is not selected. Rules match by name, so that changes of a
    /// swapped-out table are not attributed to the table that replaced it.
    async fn resolve(
        &mut self,
        relation: Relation,
        position: Lsn,
        tables: &mut Tables<'_>,
    ) -> Result<Option<StreamedTable>> {
        let partitioned = self.partitioned.get(&relation.oid);
        if partitioned.is_some_and(|it| it.is_ignored) {
            return Ok(None);
        }
        let config = tables.config;
        let name = format!("{}.{}", relation.schema, relation.name);
        // A catalog snapshot would miss names that were changed and changed back.
        let mut baselines = tables.baselines.iter();
        let renamed = baselines.find(|(other, it)| it.oid == relation.oid && **other != name);
        if let Some(other) = renamed.map(|(other, _)| other.clone()) {
            tables
                .registry
                .invalidate(&other, &format!("it was written to under the name {name}"));
        }
        let rule = config.rule(&relation.schema, &relation.name);
        let inherited = || {
            let table = tables.captured.get(&name)?;
            (table.description.oid == relation.oid).then(|| table.rule.clone())
        };
        let Some(rule) = rule.or_else(inherited) else {
            return Ok(None);
        };
        let is_known = tables.baselines.values().any(|it| it.oid == relation.oid);
        if rule.is_implicit && !is_known {
            let connection = self.session.get(config).await?;
            if extensions::is_unchosen(connection, config, &relation).await? {
                return Ok(None);
            }
        }
        self.check_exclusion(relation.oid, &rule, is_known, tables)
            .await?;
        let baseline = tables.baselines.get(&name);
        if baseline.is_some_and(|it| it.oid != relation.oid) {
            tables
                .registry
                .invalidate(&name, "another table has taken its name");
        }
        // A catalog snapshot would also miss a key that was changed and changed back.
        if baseline.is_some_and(|it| it.has_other_key(&relation.key)) {
            tables.registry.invalidate(&name, "its key was changed");
        }
        let known = tables.captured.get(&name).map(|it| &it.description);
        let known = known.filter(|it| it.oid == relation.oid);
        // The stream does not mark the key with `REPLICA IDENTITY FULL`, or a deferrable one.
        let key = match (&relation.key[..], known) {
            ([], Some(known)) if known.columns == relation.columns => known.key.clone(),
            ([], _) => {
                let current = self.describe(relation.oid, tables).await?;
                current.map(|it| it.key).unwrap_or_default()
            }
            (key, _) => key.to_vec(),
        };
        let effective = effective_rule(&mut self.session, rule, &relation, tables).await?;
        let rule = effective.rule.clone();
        // Changes whose key is only possibly hidden are skipped, and a copy follows.
        let hides_key = key
            .iter()
            .any(|it| !rule.shows(it) && !effective.possibly_hidden.contains(it));
        tables.columns_seen_at.insert(name.clone(), position);
        let topic = config.selection.topic(&config.database, &rule);
        let mut table = Table::from_log(effective, topic, &relation.columns, &key);
        if tables.registry.has_types {
            table = table.with_types(match self.types.get(&relation.types) {
                Some(known) => known,
                None => types::resolve(self.session.get(config).await?, &relation.types).await?,
            });
        }
        if let Some(baseline) = tables.baselines.get_mut(&name) {
            let columns = relation.columns.iter();
            for column in columns.filter(|it| rule.visibility(it) != Visibility::Excluded) {
                baseline.note_column(column, position);
            }
        }
        Ok(Some(StreamedTable {
            name,
            relation,
            rule,
            table,
            hides_key,
        }))
    }

    /// Finds out whether a table has come to have excluded rows. The next catalog snapshot would be too late,
    /// because changes can follow an `ATTACH PARTITION` at once. PostgreSQL then announces the table again.
    async fn check_exclusion(
        &mut self,
        oid: u32,
        rule: &Rule,
        is_known: bool,
        tables: &mut Tables<'_>,
    ) -> Result<()> {
        let entries = &tables.config.selection.excluded;
        if !rule.is_listed() && !entries.is_empty() {
            let connection = self.session.get(tables.config).await?;
            let exclusions = &mut tables.progress.current.state.exclusions;
            let found = exclusions.look_up(connection, entries, Some(oid)).await?;
            exclusions.note(&found, |_| !is_known);
            // Such a table is not reported, and its OID keeps its changes out.
            if !is_known && found.is(oid, LinkKind::Descendant) {
                return Ok(());
            }
        }
        tables.hide_if_excluded(oid, rule);
        Ok(())
    }

    async fn describe(&mut self, oid: u32, tables: &Tables<'_>) -> Result<Option<Description>> {
        let connection = self.session.get(tables.config).await?;
        loop {
            match describe(connection, tables.config, &format!("c.oid = {oid}")).await {
                Err(error) if sqlstate(&error) == LOCK_NOT_AVAILABLE => {
                    tokio::time::sleep(PAUSE).await;
                }
                found => return Ok(found?.pop()),
            }
        }
    }

    /// Skips a change of more than 32 MiB, if a copy can replace it without reading the large value.
    pub(crate) fn skip_large(&self, oid: u32, tables: &mut Tables<'_>) -> Result<(), Failure> {
        let Some(Some(StreamedTable { name, table, .. })) = self.streamed.get(&oid) else {
            return Ok(());
        };
        if (0..table.width()).all(|index| table.needs(index)) {
            let cause = format!(
                "a change of {name} is too large, and the limit is 32 MiB: add its large column to exclude_columns"
            );
            return tables.registry.skip(name, TableFailure::Permanent(cause));
        }
        tables
            .registry
            .invalidate(name, "a change was larger than 32 MiB");
        Ok(())
    }

    /// Publishes one change, unless the table is hidden or a copy already has it. Call [`Self::prepare`]
    /// first.
    pub(crate) async fn publish(
        &mut self,
        oid: u32,
        mut change: Change<'_>,
        transaction: &mut Transaction,
        tables: &mut Tables<'_>,
        publisher: &mut Publisher,
    ) -> Result<(), Failure> {
        let Some(Some(streamed)) = self.streamed.get(&oid) else {
            return Ok(());
        };
        let name = &streamed.name;
        let table = &streamed.table;
        let description = tables.captured.get(name).map(|it| &it.description);
        let is_deferrable =
            description.is_some_and(|it| it.is_key_deferrable && table.has_visible_key());
        let is_partitioned = description.is_some_and(|it| it.is_partitioned);
        let is_full = description.is_none_or(|it| it.leaves.iter().all(|leaf| leaf.is_full));
        let changes_key = table.fill_unchanged(&mut change);
        let is_hidden = tables.registry.is_hidden(name) || tables.is_excluded(oid, &streamed.rule);
        // A keyless table's pending first copy will include this row, and has no `truncate`.
        let mut is_in_copy = !table.has_visible_key()
            && tables
                .registry
                .copy_mut(name)
                .is_some_and(|copy| copy.skips_truncate);
        if !is_hidden && let Some(baseline) = tables.baselines.get_mut(name) {
            if is_partitioned && matches!(change, Change::Truncate) {
                baseline.note_truncate(transaction.xid);
            }
            if let (Change::Insert(row) | Change::Update(_, row), Some(captured)) =
                (&change, tables.captured.get(name))
            {
                baseline.note_labels(
                    captured,
                    &streamed.relation.columns,
                    row,
                    transaction.commit,
                );
            }
            baseline.copy.take_if(|copy| transaction.commit >= copy.end);
            is_in_copy |= baseline
                .copy
                .as_ref()
                .is_some_and(|copy| copy.sees(transaction.xid));
        }
        let logs_only_key = !streamed.relation.key.is_empty();
        if is_in_copy
            || is_hidden
            || (streamed.hides_key && !old_rows::admit(name, &change, logs_only_key, tables))
        {
            // Another run may publish this change, so skip its numbers to keep later ones the same.
            transaction.origin.sequence += record_count(changes_key);
            return Ok(());
        }
        // With FULL on the parent only, the columns that a partition did not log come as NULL.
        if is_partitioned
            && !is_full
            && let Change::Update(Some(old), _) | Change::Delete(old) = &mut change
        {
            for cell in old.iter_mut().filter(|cell| **cell == Cell::Null) {
                *cell = Cell::Absent;
            }
        }
        let mut lookup = Lookup {
            session: &mut self.session,
            name,
            relation: &streamed.relation,
            table,
            xid: transaction.xid,
            tables,
        };
        // Readers have no earlier row from which they could take an unchanged large value.
        let is_new_key = changes_key || matches!(change, Change::Insert(_));
        if is_new_key
            && let Change::Insert(row) | Change::Update(_, row) = &mut change
            && (0..row.len()).any(|index| row[index] == Cell::Absent && table.needs(index))
            && let Some(current) = Box::pin(lookup.row(row)).await?
        {
            for (cell, current) in row.iter_mut().zip(cells(&current)?) {
                if *cell == Cell::Absent {
                    *cell = current.into_owned();
                }
            }
        }
        // Another row may have taken the key already, and the `delete` would remove that one.
        let frees_key = changes_key || matches!(change, Change::Delete(_));
        let successor = match &change {
            Change::Delete(old) | Change::Update(Some(old), _) if frees_key && is_deferrable => {
                let row = Box::pin(lookup.row(old)).await?;
                row.map_or(Successor::Absent, Successor::Found)
            }
            _ => Successor::Impossible,
        };
        tables.progress.require_wal(transaction.commit.next());
        let origin = &mut transaction.origin;
        origin.awaits_copy = table.marks_copies() && tables.registry.awaits_copy(name);
        tables.progress.current.note_change(name);
        if table.skips(&change) {
            tables.registry.report_skipped(name);
        }
        let result = table.publish(change, origin, publisher).await;
        result.or_else(|error| tables.registry.skip(name, error))?;
        match successor {
            Successor::Found(row) => {
                let result = table
                    .publish(Change::Insert(cells(&row)?), origin, publisher)
                    .await;
                result.or_else(|error| tables.registry.skip(name, error))?;
            }
            // Repeated changes must get the same numbers, whatever the table holds by then.
            Successor::Absent => origin.sequence += 1,
            Successor::Impossible => {}
        }
        Ok(())
    }
}
