//! What the catalog says about a table.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use super::config::Config;
use super::connection::Connection;
use super::extensions;
use super::pgoutput::TypeId;
use crate::json_array::serialize_as_array;
use crate::source::rule::{Inputs, Rule};
use crate::source::schema_history::{ColumnId, Columns, UnsentColumn};

/// The first major version that can send generated columns.
pub(super) const SENDS_GENERATED_SINCE: u32 = 18;

/// A table's OID, which survives a rename, with the name that it had when it was read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct TableRef {
    pub(crate) oid: u32,
    pub(crate) name: String,
}

serialize_as_array!(TableRef { oid, name });

#[derive(Clone, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Description {
    pub(crate) oid: u32,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// The columns that replication sends.
    #[serde(skip)]
    pub(crate) columns: Vec<String>,
    pub(crate) attributes: Vec<Attribute>,
    /// The number of the last column that was added, even if it is dropped.
    pub(crate) last_column: i16,
    /// The key columns, in the order of the index.
    pub(crate) key: Vec<String>,
    /// Two rows can have the same key until their transaction commits.
    pub(crate) is_key_deferrable: bool,
    /// It has a primary key that is not deferrable, which each new partition inherits.
    pub(crate) has_immediate_primary_key: bool,
    /// With `REPLICA IDENTITY FULL`, no publication would make the application's updates and deletes fail.
    pub(crate) allows_full: bool,
    pub(crate) row_filter: Option<String>,
    pub(crate) is_partitioned: bool,
    pub(crate) is_partition: bool,
    /// The table or its schema is a member of an extension.
    pub(crate) is_of_extension: bool,
    pub(crate) is_published: bool,
    /// The OIDs of the entries that publish the table and its schema, as `TABLE/SCHEMA`. Either can be empty.
    pub(crate) membership: String,
    /// The transaction that put the table into its schema.
    pub(crate) schema_xmin: Option<u32>,
    /// The tables that hold the rows: the partitions, or the table itself.
    pub(crate) leaves: Vec<Leaf>,
    /// Tables that inherit from this table but are not its partitions.
    pub(crate) children: Vec<TableRef>,
    pub(crate) estimated_rows: Option<u64>,
}

/// A column, from `pg_attribute`.
#[derive(Clone, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) number: i16,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
    pub(crate) sql_type: String,
    pub(crate) collation: u32,
    /// The transaction that last altered the column.
    pub(crate) version: u32,
    /// `s` for stored, `v` for virtual, or empty.
    pub(crate) generated: String,
    /// The columns that a generated column is computed from.
    pub(crate) inputs: BTreeSet<String>,
    /// Logical replication sends the column, or will once the source has published the table.
    pub(crate) is_sent: bool,
    pub(crate) is_in_key: bool,
    /// Rows that are older than the column have its default, which the WAL does not show.
    pub(crate) fills_old_rows: bool,
    /// The OID and the version of each enum label and composite type that its values can contain.
    pub(crate) type_versions: Vec<TypeVersion>,
    /// The labels of its type, if that is an enum.
    pub(crate) labels: Vec<String>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct TypeVersion {
    pub(crate) oid: u32,
    /// A text that changes when the enum label is renamed, or the composite type is altered.
    pub(crate) version: String,
}

/// A table that holds rows: a leaf partition, or a table without partitions.
#[derive(Clone, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the columns of a query")]
pub(crate) struct Leaf {
    pub(crate) oid: u32,
    pub(crate) name: String,
    /// The file node, which changes with a rewrite or a `TRUNCATE`.
    pub(crate) relfilenode: u32,
    /// The OID of its TOAST table, or 0. A rewrite by `ALTER TABLE` replaces it, unlike `TRUNCATE`,
    /// `VACUUM FULL`, `CLUSTER` and a move to another tablespace.
    pub(crate) toast: u32,
    /// False for an unlogged or a foreign partition.
    pub(crate) is_logged: bool,
    /// The transaction that last altered this table or partition.
    pub(crate) version: u32,
    /// The transaction that attached the partition.
    pub(crate) attached_by: u32,
    /// The table was created as a partition, or has never had a row.
    pub(crate) began_empty: bool,
    /// It has a usable replica identity.
    pub(crate) has_identity: bool,
    /// It has `REPLICA IDENTITY FULL`.
    pub(crate) is_full: bool,
}

impl Description {
    pub(crate) fn qualified_name(&self) -> String {
        let names = [&self.schema, &self.name].map(|name| escape_identifier(name));
        names.join(".")
    }

    /// The table with its partitions, but without tables that inherit from it.
    pub(crate) fn sql_name(&self) -> String {
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!("{only}{}", self.qualified_name())
    }

    /// Whether the publication names the table, rather than its schema or all tables.
    pub(crate) fn is_named_by_publication(&self) -> bool {
        !self.membership.starts_with('/')
    }

    pub(crate) fn sent(&self) -> impl Iterator<Item = &Attribute> {
        self.attributes.iter().filter(|column| column.is_sent)
    }

    /// The types of the columns that replication sends.
    pub(crate) fn type_ids(&self) -> Vec<TypeId> {
        let id = |column: &Attribute| TypeId {
            oid: column.type_oid,
            modifier: column.modifier,
        };
        self.sent().map(id).collect()
    }

    const fn id_of(&self, column: &Attribute) -> ColumnId {
        ColumnId {
            table: self.oid,
            number: column.number,
        }
    }

    pub(crate) fn columns_with_ids(&self) -> Columns {
        self.sent()
            .map(|it| (it.name.clone(), Some(self.id_of(it))))
            .collect()
    }

    pub(crate) fn inputs(&self) -> Inputs {
        let entry = |it: &Attribute| (it.name.clone(), it.inputs.clone());
        self.sent().map(entry).collect()
    }

    /// The generated columns that logical replication does not send.
    pub(crate) fn unsent(&self) -> BTreeMap<String, UnsentColumn> {
        let entry = |it: &Attribute| {
            let (id, inputs) = (self.id_of(it), it.inputs.clone());
            (it.name.clone(), UnsentColumn { id, inputs })
        };
        let generated = self.attributes.iter().filter(|it| !it.inputs.is_empty());
        generated.filter(|it| !it.is_sent).map(entry).collect()
    }

    /// An SQL condition that no column has taken the name of another since this description was read. A query
    /// could otherwise read hidden values under a published name. The function sees the present, whatever the
    /// transaction's snapshot is, and before PostgreSQL 14 it fails for a dropped table.
    pub(crate) fn names_are_current(&self) -> String {
        let columns = self.attributes.iter();
        let numbers: Vec<_> = columns.clone().map(|it| it.number.to_string()).collect();
        let names: Vec<_> = columns.map(|it| escape_literal(&it.name)).collect();
        format!(
            "CASE WHEN to_regclass({table}) = {oid}::oid THEN NOT EXISTS(
                SELECT FROM unnest(ARRAY[{numbers}]::int[], ARRAY[{names}]::text[]) described(number, name),
                    pg_identify_object_as_address('pg_class'::regclass, {oid}::oid, described.number) present
                WHERE present.object_names[3] <> described.name
                    AND present.object_names[3] = ANY(ARRAY[{names}]::text[])) END",
            table = escape_literal(&self.qualified_name()),
            oid = self.oid,
            numbers = numbers.join(", "),
            names = names.join(", ")
        )
    }

    pub(crate) fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|column| column.name == name)
    }

    /// The table and its partitions, as an SQL array.
    pub(crate) fn oids(&self) -> String {
        let leaves = self.leaves.iter().map(|leaf| leaf.oid);
        let oids: Vec<_> = leaves
            .chain([self.oid])
            .map(|oid| oid.to_string())
            .collect();
        format!("'{{{}}}'::oid[]", oids.join(","))
    }
}

/// The query for [`Attribute::inputs`] of `a`. From PostgreSQL 15 on, the expression depends on its inputs. Before
/// that version, the column does.
pub(super) const INPUTS: &str = "SELECT input.attname FROM pg_attrdef expression
    JOIN pg_depend d ON (d.refclassid, d.refobjid) = ('pg_class'::regclass, adrelid)
        AND (d.classid, d.objid, d.objsubid) IN
            (('pg_attrdef'::regclass, expression.oid, 0), ('pg_class'::regclass, adrelid, adnum))
    JOIN pg_attribute input ON (input.attrelid, input.attnum) = (adrelid, d.refobjsubid)
    WHERE a.attgenerated <> '' AND (adrelid, adnum) = (a.attrelid, a.attnum) AND input.attnum <> adnum";

/// The query for [`Attribute::type_versions`] of `a`. It looks into arrays, domains, composite types, ranges
/// and multiranges. Types with an OID below 16384 are built in, and never change.
const TYPE_VERSIONS: &str = "WITH RECURSIVE used(id) AS (
        SELECT a.atttypid WHERE a.atttypid >= 16384
        UNION SELECT unnest((SELECT ARRAY[typelem, typbasetype]
                || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0)
                || ARRAY(SELECT rngsubtype FROM pg_range r WHERE typtype IN ('r', 'm')
                    AND id::text IN (rngtypid::text, to_jsonb(r) ->> 'rngmultitypid'))
            FROM pg_type WHERE oid = id)) FROM used WHERE id >= 16384)
    SELECT json_build_array(oid::int8, xmin::text) FROM pg_enum WHERE enumtypid = ANY(ARRAY(TABLE used))
    UNION ALL SELECT json_build_array(oid::int8, ARRAY(SELECT attisdropped FROM pg_attribute
            WHERE attrelid = typrelid AND attnum > 0 ORDER BY attnum)::text)
        FROM pg_type WHERE oid = ANY(ARRAY(TABLE used)) AND typtype = 'c'";

/// The condition under which PostgreSQL would refuse updates of `c` with `REPLICA IDENTITY FULL`: a publication
/// has a column list for it, or does not send one of its generated columns. The source's own counts even if it
/// lacks the table so far.
fn forbids_full(version: u32) -> String {
    let entries =
        "pg_publication_rel r WHERE prpubid = q.oid AND prrelid = ANY(tree.oids || c.oid)";
    let any_publication = "SELECT FROM pg_publication q WHERE (pubupdate OR pubdelete)";
    let has_list = format!(
        "EXISTS({any_publication} AND EXISTS(SELECT FROM {entries} AND to_jsonb(r) ->> 'prattrs' IS NOT NULL))"
    );
    if version < SENDS_GENERATED_SINCE {
        return has_list;
    }
    format!(
        "{has_list} OR EXISTS(SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''
            AND (attgenerated <> 's' OR NOT (TABLE generated)
                OR EXISTS({any_publication} AND pubgencols <> 's' AND (puballtables
                    OR EXISTS(SELECT FROM {entries})
                    OR EXISTS(SELECT FROM pg_publication_namespace WHERE (pnpubid, pnnspid) = (q.oid, n.oid))))))"
    )
}

/// Describes the tables that meet a condition on `c`, their `pg_class`, and `n`, their namespace.
///
/// `to_jsonb` reads the columns that exist only since PostgreSQL 15. `pg_partition_tree` is not
/// used, because it locks every partition. `ATTACH PARTITION` updates all columns of a table, so a
/// column that is as old as `ctid` shows that the table was created as a partition.
pub(crate) async fn describe(
    connection: &mut Connection,
    config: &Config,
    condition: &str,
) -> Result<Vec<Description>> {
    let publication = escape_literal(&config.publication_name);
    let version = connection.version;
    let by_schema = if version >= 15 {
        "(SELECT oid FROM pg_publication_namespace WHERE (pnpubid, pnnspid) = (p.oid, n.oid))"
    } else {
        "NULL"
    };
    let forbids_full = forbids_full(version);
    let is_of_extension = extensions::is_member("c.oid", "n.oid");
    let sql = format!(
        "WITH p AS MATERIALIZED (
            SELECT oid, schemaname, tablename, to_jsonb(t) AS entry
            FROM pg_publication_tables t JOIN pg_publication USING (pubname)
            WHERE pubname = {publication}),
        generated AS MATERIALIZED (
            SELECT bool_and(to_jsonb(own) ->> 'pubgencols' = 's') IS NOT FALSE AS is_sent
            FROM pg_publication own WHERE pubname = {publication})
        SELECT c.oid::int8, n.nspname AS schema, c.relname AS name, c.relnatts AS last_column,
            ARRAY(SELECT json_build_object('name', attname, 'number', attnum,
                    'type_oid', atttypid::int8, 'modifier', atttypmod,
                    'sql_type', format_type(atttypid, atttypmod), 'collation', attcollation::int8,
                    'version', a.xmin::text::int8, 'generated', attgenerated::text,
                    'is_sent', coalesce(p.entry -> 'attnames' ? attname,
                            attgenerated = '' OR (attgenerated = 's' AND (TABLE generated)))
                        AND (attgenerated = '' OR {version} >= {SENDS_GENERATED_SINCE}),
                    'inputs', ARRAY({INPUTS}),
                    'is_in_key', attnum = ANY((k.indkey::int2[])[0:k.indnkeyatts - 1]) IS TRUE,
                    'type_versions', ARRAY({TYPE_VERSIONS}),
                    'labels', ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = atttypid),
                    'fills_old_rows', attname = ANY(filled.names))
                FROM pg_attribute a WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                ORDER BY attnum) AS attributes,
            ARRAY(SELECT attname FROM unnest(k.indkey::int2[]) WITH ORDINALITY u(number, place)
                JOIN pg_attribute ON (attrelid, attnum) = (c.oid, number)
                WHERE place <= k.indnkeyatts ORDER BY place) AS key,
            k.indimmediate IS FALSE AS is_key_deferrable,
            EXISTS(SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
                AS has_immediate_primary_key,
            NOT ({forbids_full}) AS allows_full,
            p.entry ->> 'rowfilter' AS row_filter,
            c.relkind = 'p' AS is_partitioned, c.relispartition AS is_partition,
            {is_of_extension} AS is_of_extension,
            p.oid IS NOT NULL AS is_published,
            concat((SELECT oid FROM pg_publication_rel WHERE (prpubid, prrelid) = (p.oid, c.oid)),
                '/', {by_schema}) AS membership,
            (SELECT max(d.xmin::text::int8) FROM pg_depend d WHERE (classid, objid, refclassid)
                = ('pg_class'::regclass, c.oid, 'pg_namespace'::regclass)) AS schema_xmin,
            ARRAY(SELECT json_build_array(inhrelid::int8, inhrelid::regclass::text)
                FROM pg_inherits WHERE inhparent = c.oid AND c.relkind = 'r' ORDER BY inhrelid
            ) AS children,
            coalesce(tree.leaves, '[]') AS leaves, tree.estimated_rows
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        LEFT JOIN p ON (p.schemaname, p.tablename) = (n.nspname, c.relname)
        LEFT JOIN pg_index k ON k.indrelid = c.oid
            AND CASE c.relreplident WHEN 'i' THEN k.indisreplident ELSE k.indisprimary END,
        LATERAL (WITH RECURSIVE member(oid, link) AS (
                SELECT c.oid, 0::int8
                UNION ALL SELECT inhrelid, link # i.xmin::text::int8
                FROM member JOIN pg_inherits i ON inhparent = member.oid WHERE c.relkind = 'p')
            SELECT array_agg(t.oid) AS oids,
                (sum(t.reltuples::float8) FILTER (WHERE t.reltuples > 0))::int8 AS estimated_rows,
                json_agg(json_build_object('oid', t.oid::int8, 'name', t.oid::regclass::text,
                    'relfilenode', t.relfilenode::int8, 'version', t.xmin::text::int8, 'attached_by', link,
                    'toast', t.reltoastrelid::int8,
                    'is_logged', t.relkind = 'r' AND t.relpersistence = 'p',
                    'began_empty', t.relispartition AND t.relfilenode = t.oid AND CASE
                        WHEN EXISTS(SELECT FROM pg_attribute a JOIN pg_attribute b USING (attrelid)
                            WHERE attrelid = t.oid AND a.attnum > 0 AND b.attnum = -1
                                AND a.xmin = b.xmin AND a.cmin = b.cmin) THEN true
                        ELSE pg_relation_size(t.oid) = 0 IS TRUE END,
                    'is_full', t.relreplident = 'f',
                    'has_identity', t.relreplident = 'f' OR EXISTS(SELECT FROM pg_index
                        WHERE indrelid = t.oid AND indimmediate AND CASE t.relreplident
                            WHEN 'i' THEN indisreplident WHEN 'd' THEN indisprimary END)
                ) ORDER BY t.oid) AS leaves
            FROM member JOIN pg_class t USING (oid) WHERE t.relkind <> 'p') tree,
        LATERAL (SELECT ARRAY(SELECT attname FROM pg_attribute
            WHERE attrelid = ANY(tree.oids) AND atthasmissing) AS names OFFSET 0) filled
        WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p'
            AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND {condition}
        ORDER BY 2, 3"
    );
    let mut tables: Vec<Description> = connection.select(&sql).await?;
    for table in &mut tables {
        table.columns = table.sent().map(|column| column.name.clone()).collect();
        // A publication of inserts only may leave out a part of the key.
        if !table.key.iter().all(|name| table.columns.contains(name)) {
            table.key.clear();
        }
    }
    Ok(tables)
}

/// The condition for the tables that the rules name.
pub(super) fn named(rules: &[Rule]) -> String {
    let pair = |rule: &Rule| {
        let names = [&rule.schema, &rule.table].map(|name| escape_literal(name));
        format!("({})", names.join(", "))
    };
    let pairs: Vec<_> = rules.iter().map(pair).collect();
    format!("(n.nspname, c.relname) IN (VALUES {})", pairs.join(", "))
}
