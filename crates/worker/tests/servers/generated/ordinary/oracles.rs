//! Judges what the histories have left in the topic, the destinations and the status.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::history::{EXCLUDED_PREFIX, HIDDEN, Kind};
use super::{Run, TOPIC};
use crate::generated::Database;
use crate::support::destinations::Tables;
use crate::support::lake::Rows;

/// The columns that every table has, and that every write changes.
const COMPARED: [&str; 2] = ["id", "n"];

fn compared(rows: Option<&Rows>) -> Rows {
    let mut rows = rows.cloned().unwrap_or_default();
    for row in &mut rows {
        row.retain(|column, _| COMPARED.contains(&column.as_str()));
    }
    rows.sort();
    rows
}

fn stream(event: &Value) -> String {
    event["stream"].as_str().unwrap().to_owned()
}

impl Run {
    pub(super) async fn assert_nothing_leaks(&self) {
        let events = self.broker.events(TOPIC, 0).await;
        let hidden = HIDDEN.to_lowercase();
        let leaks = events
            .iter()
            .filter(|it| it.to_string().to_lowercase().contains(&hidden));
        let streams: BTreeSet<_> = leaks.map(stream).collect();
        assert!(streams.is_empty(), "hidden values are in {streams:?}");
    }

    pub(super) async fn assert_no_needless_snapshot(&self) {
        let events = self.broker.events(TOPIC, 0).await;
        for history in self.histories.iter().filter(|it| it.kind == Kind::Steady) {
            let name = format!("shop.{}", history.table);
            let own = events.iter().filter(|it| it["stream"] == name);
            let truncates = own.filter(|it| it["event_type"] == "truncate");
            assert_eq!(truncates.count(), 0, "{name} has got a needless snapshot");
        }
    }

    /// The tables that readers must have. A partition's rows belong to its parent.
    pub(super) async fn tables(&self) -> Tables {
        let mut rows = BTreeMap::<String, Vec<Vec<Option<String>>>>::new();
        match &self.database {
            Database::Postgres(server) => {
                let queries = server.sql(
                    "SELECT format('SELECT %L, id, n FROM %s shop.%I', relname, CASE relkind WHEN 'r' THEN 'ONLY' END, relname)
                    FROM pg_class WHERE relnamespace = 'shop'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition",
                );
                let query = queries.lines().collect::<Vec<_>>().join(" UNION ALL ");
                for line in server.sql(&query).lines() {
                    let (table, values) = line.split_once('|').unwrap();
                    let values = values.split('|').map(|it| Some(it.to_owned()));
                    rows.entry(table.to_owned())
                        .or_default()
                        .push(values.collect());
                }
            }
            Database::Mysql(server) => {
                for mut row in server.rows("SHOW TABLES FROM shop").await {
                    let table = row.remove(0).unwrap();
                    let found = server
                        .rows(&format!("SELECT id, n FROM shop.{table}"))
                        .await;
                    rows.insert(table, found);
                }
            }
        }
        rows.retain(|table, _| !table.starts_with(EXCLUDED_PREFIX));
        let named = |row| COMPARED.map(str::to_owned).into_iter().zip(row).collect();
        let table = |(name, rows): (String, Vec<_>)| {
            (
                format!("shop.{name}"),
                rows.into_iter().map(named).collect(),
            )
        };
        rows.into_iter().map(table).collect()
    }

    /// The needless reports, and the unreported tables that differ in a destination.
    pub(super) async fn faults(&mut self, tables: &Tables) -> Vec<String> {
        let reportable = self.histories.iter().flat_map(|it| &it.reportable);
        let reportable: BTreeSet<_> = reportable.map(|it| format!("shop.{it}")).collect();
        let events = self.broker.events(TOPIC, 0).await;
        let with_rows = events.iter().filter(|it| it["event_type"] == "insert");
        let mut streams: BTreeSet<_> = with_rows
            .map(stream)
            .chain(tables.keys().cloned())
            .collect();
        let mut faults = Vec::new();
        for connector in ["in", "lake", "search", "http"] {
            let report = self.worker.reports(connector, |_| true).await;
            assert_ne!(report["status"], "failed", "{report}");
            faults.extend(
                report
                    .get("warnings")
                    .map(|it| format!("{connector} warns: {it}")),
            );
            for stale in report["stale_tables"].as_array().into_iter().flatten() {
                let table = stale["table"].as_str().unwrap();
                streams.remove(table);
                if connector != "in" || !reportable.contains(table) {
                    faults.push(format!("{connector} needlessly reports {stale}"));
                }
            }
        }
        let mut compare = |destination: &str, stream: &String, found: Option<&Rows>| {
            let (wanted, found) = (compared(tables.get(stream)), compared(found));
            if wanted != found {
                faults.push(format!(
                    "{stream} has {wanted:?}, and the {destination} {found:?}"
                ));
            }
        };
        let (searchable, received) = (
            self.destinations.searchable().await,
            self.destinations.received(),
        );
        for stream in &streams {
            compare("index", stream, searchable.get(stream));
            compare("receiver", stream, received.get(stream));
        }
        // The lake is the slowest to read.
        for stream in &streams {
            if !faults.is_empty() {
                break;
            }
            let wanted = compared(tables.get(stream));
            match self.readers.view(stream).await {
                Ok(rows) if compared(Some(&rows)) == wanted => {}
                found => faults.push(format!("{stream} has {wanted:?}, and the lake {found:?}")),
            }
        }
        faults
    }
}
