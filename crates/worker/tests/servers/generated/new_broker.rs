//! Replaces the broker and drops the slot, but keeps the bucket.

use super::{Database, Run};

impl Run {
    /// Returns how many tables the status has named. All others must be right without a remedy.
    pub(super) async fn replace_broker(&mut self) -> usize {
        println!("a new broker with the old bucket");
        self.worker.process.kill();
        self.broker.lose_volume();
        self.broker.restart().await;
        if let Database::Postgres(server) = &self.database {
            server
                .wait_for("NOT EXISTS(SELECT FROM pg_replication_slots WHERE active)")
                .await;
            server.sql("SELECT pg_drop_replication_slot('rivven_slot')");
        }
        for table in &self.tables {
            let delete = format!(
                "DELETE FROM {} WHERE id % 5 = {}",
                table.name,
                self.rng.u8(..5)
            );
            self.database.execute(&[delete]).await;
        }
        self.worker.process.restart();
        let (code, text) = self.worker.exec(&["verify", "in"]).await;
        assert_eq!(code, 0, "{text}");

        let mut named = Vec::new();
        let mut to_delete = Vec::new();
        for index in self.selected() {
            let topic = self.settings.rules[index].topic;
            let folder = format!("{topic}/{}", self.stream(index));
            self.broker.drained("tables", topic).await;
            let report = self.worker.reports("out", |_| true).await;
            let stale = report["stale_tables"].as_array().into_iter().flatten();
            if let Some(cause) = stale
                .map(|it| it["cause"].to_string())
                .find(|it| it.contains(&folder))
            {
                println!("reported: {cause}");
                if cause.contains("delete its folder") {
                    to_delete.push(folder);
                }
                named.push(index);
            }
        }
        if !to_delete.is_empty() {
            assert_eq!(self.worker.process.terminate().await, Some(0));
            for folder in &to_delete {
                self.lake.delete(folder).await;
            }
            self.worker.process.restart();
            // A loaded view names objects of the deleted folder.
            self.readers = self.lake.readers();
        }
        for index in &named {
            self.copy(*index).await;
        }
        self.check().await;
        named.len()
    }
}
