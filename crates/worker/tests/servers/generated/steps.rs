//! Runs the steps of a form of `ALTER TABLE`, and checks that a harmless one causes no copy.

use serde_json::Value;

use super::grammar::Step;
use super::{Database, Run, log};

impl Run {
    pub(super) async fn run_step(&mut self, index: usize, step: Step) {
        match step {
            Step::Run(statements) => self.run_unless_refused(&statements).await,
            Step::RunHarmless(statement) => {
                // The copy that a stale table waits for could begin at any time.
                if self.catch_up(index).await.is_some() {
                    self.copy(index).await;
                    self.catch_up(index).await;
                }
                let before = self.truncates(index).await;
                self.run_unless_refused(std::slice::from_ref(&statement))
                    .await;
                assert_eq!(self.catch_up(index).await, None, "{statement}");
                assert_eq!(self.truncates(index).await, before, "{statement}");
            }
            Step::Stop => {
                // Otherwise the copy after an earlier statement would repair what the source misses.
                self.catch_up(index).await;
                println!("stop the worker");
                assert_eq!(self.worker.process.terminate().await, Some(0));
            }
            Step::Compare => self.check().await,
            Step::Start => {
                self.worker.process.restart();
                self.check().await;
            }
        }
    }

    async fn run_unless_refused(&self, statements: &[String]) {
        log(statements);
        for error in self.database.run(statements).await {
            println!("refused: {error}");
        }
    }

    /// Waits until the source has read the log and finished its copies. Returns the table's entry among the stale
    /// ones, if it has one.
    async fn catch_up(&self, index: usize) -> Option<Value> {
        let Database::Mysql(server) = &self.database else {
            panic!("a PostgreSQL source does not report which DDL it has seen")
        };
        let (file, offset) = server.log_end().await;
        let end = format!("{file}:{offset:010}");
        let is_idle =
            |it: &Value| it["log_position"].as_str() >= Some(&end) && it["copy"].is_null();
        let report = self.worker.reports("in", is_idle).await;
        let mut stale = report["stale_tables"].as_array()?.iter();
        stale.find(|it| it["table"] == self.stream(index)).cloned()
    }

    async fn truncates(&self, index: usize) -> usize {
        let (topic, stream) = (self.settings.rules[index].topic, self.stream(index));
        let records = self.broker.records(topic).await;
        let events = records
            .iter()
            .map(|it| serde_json::from_slice::<Value>(&it.value).unwrap());
        let own = events.filter(|it| it["stream"] == stream);
        own.filter(|it| it["event_type"] == "truncate").count()
    }
}
