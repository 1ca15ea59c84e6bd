//! Follows the tables of `exclude_tables` by OID, because their rows must stay out under any other name.
//!
//! The rows get another name if the table is renamed, if one of its partitions or children is detached, or if it
//! becomes a partition of a new parent.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use postgres_protocol::escape::escape_literal;
use serde::{Deserialize, Serialize};

use super::connection::Connection;
use super::description::{TableRef, named};
use crate::source::rule::Rule;

/// The tables that are known to have excluded rows. Each is stored with its entry in `exclude_tables`, because it
/// stays out only for as long as that entry exists.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Exclusions {
    /// The tables that have had the name of an entry.
    #[serde(rename = "excluded", skip_serializing_if = "BTreeSet::is_empty")]
    named: BTreeSet<TableRef>,
    /// Their present and former partitions, children and new parents, by entry.
    #[serde(
        rename = "excluded_relatives",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    relatives: BTreeMap<String, BTreeSet<u32>>,
    /// The relatives that the user wants captured. A child may still inherit from an excluded table.
    #[serde(
        rename = "admitted_relatives",
        skip_serializing_if = "BTreeSet::is_empty"
    )]
    admitted: BTreeSet<u32>,
}

/// How a table is connected with an entry of `exclude_tables`.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LinkKind {
    /// It has the entry's name.
    Named,
    /// It is in [`Exclusions`] already.
    Remembered,
    /// It is a partition or a child of one of those, at any depth.
    Descendant,
    /// It is a partitioned table that has one of those as a partition, at any depth.
    Parent,
}

#[derive(Deserialize)]
struct Link {
    oid: u32,
    entry: String,
    kind: LinkKind,
}

/// What the catalog shows of the excluded tables at one moment.
#[derive(Default)]
pub(crate) struct ExcludedTables {
    links: BTreeMap<u32, Vec<Link>>,
    /// The remembered tables that no longer exist.
    dropped: BTreeSet<u32>,
}

impl ExcludedTables {
    pub(crate) fn is(&self, oid: u32, kind: LinkKind) -> bool {
        let mut links = self.links.get(&oid).into_iter().flatten();
        links.any(|it| it.kind == kind)
    }

    /// Whether the settings exclude the table, or one that it belongs to now.
    pub(crate) fn covers(&self, oid: u32) -> bool {
        self.is(oid, LinkKind::Named) || self.is(oid, LinkKind::Descendant)
    }
}

impl Exclusions {
    pub(crate) fn contains(&self, oid: u32) -> bool {
        let first = TableRef {
            oid,
            name: String::new(),
        };
        let named = self.named.range(first..).next();
        named.is_some_and(|it| it.oid == oid) || self.is_relative(oid)
    }

    pub(crate) fn is_relative(&self, oid: u32) -> bool {
        self.relatives.values().any(|oids| oids.contains(&oid))
    }

    /// The entries that still name the table which they have excluded before.
    pub(crate) fn names_among(&self, found: &ExcludedTables) -> impl Iterator<Item = String> {
        let named = self.named.iter();
        let named = named.filter(|it| found.is(it.oid, LinkKind::Named));
        named.map(|it| it.name.clone())
    }

    fn retain(&mut self, keeps: impl Fn(u32, &str) -> bool) {
        self.named.retain(|it| keeps(it.oid, &it.name));
        self.relatives.retain(|entry, oids| {
            oids.retain(|oid| keeps(*oid, entry));
            !oids.is_empty()
        });
    }

    /// Forgets the tables whose entry is no longer among `entries`.
    pub(crate) fn retain_entries(&mut self, entries: &[Rule]) {
        let names: BTreeSet<_> = entries.iter().map(Rule::name).collect();
        self.retain(|_, entry| names.contains(entry));
    }

    /// Lets a table be captured, because the user has requested its copy.
    pub(crate) fn admit(&mut self, table: u32) {
        if self.is_relative(table) {
            self.admitted.insert(table);
        }
        self.retain(|oid, _| oid != table);
    }

    /// Remembers what the catalog has shown. A parent counts only if it `is_new_parent`, because one that the
    /// source already captures has readers.
    pub(crate) fn note(&mut self, found: &ExcludedTables, is_new_parent: impl Fn(u32) -> bool) {
        if !found.dropped.is_empty() {
            self.retain(|oid, _| !found.dropped.contains(&oid));
        }
        for link in found.links.values().flatten() {
            let (oid, name) = (link.oid, link.entry.clone());
            match link.kind {
                LinkKind::Named => drop(self.named.insert(TableRef { oid, name })),
                LinkKind::Remembered => {}
                _ if self.admitted.contains(&oid) => {}
                LinkKind::Parent if !is_new_parent(oid) => {}
                LinkKind::Descendant | LinkKind::Parent => {
                    self.relatives.entry(name).or_default().insert(oid);
                }
            }
        }
    }

    /// Remembers a partition that the stream has shown. It may be detached before the catalog is read.
    pub(crate) fn note_partition(&mut self, parent: u32, partition: u32) {
        let named = self.named.iter().find(|it| it.oid == parent);
        if let Some(TableRef { name, .. }) = named.filter(|_| !self.admitted.contains(&partition)) {
            let relatives = self.relatives.entry(name.clone()).or_default();
            relatives.insert(partition);
        }
    }

    /// Finds the tables that are connected with `entries` or with the remembered tables. With `only`, it returns
    /// just that table. The query waits for no lock, so a long migration does not stop the stream.
    pub(crate) async fn look_up(
        &self,
        connection: &mut Connection,
        entries: &[Rule],
        only: Option<u32>,
    ) -> Result<ExcludedTables> {
        let mut found = ExcludedTables::default();
        if entries.is_empty() {
            return Ok(found);
        }
        let mut remembered = self.relatives.clone();
        for TableRef { oid, name } in &self.named {
            remembered.entry(name.clone()).or_default().insert(*oid);
        }
        let sql = format!(
            "WITH RECURSIVE below(oid, entry, kind) AS (
                SELECT c.oid, n.nspname || '.' || c.relname COLLATE \"default\", 'named'
                FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE {named}
                UNION SELECT c.oid, key, 'remembered'
                FROM json_each({remembered}), json_array_elements_text(value) known(oid)
                JOIN pg_class c ON c.oid = known.oid::oid
                UNION SELECT inhrelid, entry, 'descendant' FROM below JOIN pg_inherits ON inhparent = below.oid),
            above(oid, entry) AS (
                SELECT inhparent, entry FROM below JOIN pg_inherits ON inhrelid = below.oid
                UNION SELECT inhparent, entry FROM above JOIN pg_inherits ON inhrelid = above.oid)
            SELECT oid::int8, entry, kind FROM (TABLE below
                UNION ALL SELECT oid, entry, 'parent' FROM above JOIN pg_class USING (oid)
                WHERE relkind = 'p' AND oid NOT IN (SELECT oid FROM below)) link
            WHERE {condition}",
            named = named(entries),
            remembered = escape_literal(&serde_json::to_string(&remembered)?),
            condition = only.map_or_else(|| "true".to_owned(), |oid| format!("oid = {oid}")),
        );
        for link in connection.select::<Link>(&sql).await? {
            found.links.entry(link.oid).or_default().push(link);
        }
        if only.is_none() {
            let oids = remembered.into_values().flatten();
            found.dropped = oids.filter(|it| !found.links.contains_key(it)).collect();
        }
        Ok(found)
    }
}
