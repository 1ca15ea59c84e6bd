//! Migrates a hidden column while changes wait, and does what the source's errors say.

use rivven_protocol::MessageData;
use serde_json::Value;

use super::table::{HIDDEN, pick};
use super::{Run, log};

#[derive(Clone, Copy, Debug)]
pub(super) enum Migration {
    Drop,
    Rename,
    RenameAndDrop,
    DropAndAddAnother,
}

impl Run {
    pub(super) async fn migrate_hidden_column(&mut self) {
        use Migration::{Drop, DropAndAddAnother, Rename, RenameAndDrop};
        if self.migrations.is_empty() {
            self.migrations = vec![Drop, Rename, RenameAndDrop, DropAndAddAnother];
            self.rng.shuffle(&mut self.migrations);
        }
        let migration = self.migrations.pop().unwrap();
        let selected = self.selected();
        let index = pick(&mut self.rng, &selected);
        let table = self.tables[index].name.clone();
        let old = format!("h{}", self.rng.u32(..));
        let new = format!("{old}_new");
        let add = |column| format!("ALTER TABLE {table} ADD {column} text");
        let drop = |column| format!("ALTER TABLE {table} DROP {column}");
        let write = |column| {
            format!(
                "UPDATE {table} SET {column} = concat_ws('.', '{HIDDEN}', {column}) WHERE id % 9 = 0"
            )
        };
        let rename = format!("ALTER TABLE {table} RENAME COLUMN {old} TO {new}");
        println!("migrate a hidden column: {migration:?}");

        self.database.execute(&[add(&old)]).await;
        self.hide(index, &[&old]);
        self.check().await;
        let statements = match migration {
            Drop => vec![write(&old), drop(&old)],
            Rename => vec![write(&old), rename, write(&new)],
            RenameAndDrop => vec![write(&old), rename, write(&new), drop(&new)],
            DropAndAddAnother => vec![write(&old), drop(&old), add(&new)],
        };
        self.while_killed(&statements).await;
        self.hide(index, &[&old]);
        // A list of columns leaves the new one out, so the source has no reason to stop.
        if !matches!(migration, Drop) && !self.settings.rules[index].lists_columns {
            let names_column = |it: &Value| {
                it["status"] != "running" && it["last_error"].to_string().contains(&new)
            };
            println!(
                "{}",
                self.worker.reports("in", names_column).await["last_error"]
            );
            match migration {
                DropAndAddAnother => self.hide(index, &[]),
                _ if self.rng.bool() => self.hide(index, &[&new]),
                _ => self.hide(index, &[&old, &new]),
            }
        }
        self.check().await;

        let statements = match migration {
            Drop | RenameAndDrop => Vec::new(),
            Rename => vec![write(&new), drop(&new)],
            DropAndAddAnother => vec![drop(&new)],
        };
        self.while_killed(&statements).await;
        self.hide(index, &[]);
        self.check().await;
    }

    async fn while_killed(&mut self, statements: &[String]) {
        self.worker.process.kill();
        log(statements);
        self.database.execute(statements).await;
        let writes = self.transactions(4);
        self.write(&writes).await;
    }

    fn hide(&mut self, index: usize, columns: &[&String]) {
        println!("hide {columns:?}");
        self.settings.rules[index].hidden = columns.iter().copied().cloned().collect();
        let config = self
            .settings
            .config(self.tables[index].engine, self.database.schema());
        self.worker.edit(&config);
    }

    /// Searches the records, the lake and the worker's log.
    pub(super) async fn assert_hidden(&self, records: impl Iterator<Item = &MessageData>) {
        for bytes in records.flat_map(|it| it.key.iter().chain([&it.value])) {
            let text = String::from_utf8_lossy(bytes);
            assert!(!text.contains(HIDDEN), "{text}");
        }
        assert!(
            !self.lake.contains(HIDDEN).await,
            "the lake has a hidden value"
        );
        assert!(
            !self.worker.process.log().contains(HIDDEN),
            "the log has a hidden value"
        );
    }
}
