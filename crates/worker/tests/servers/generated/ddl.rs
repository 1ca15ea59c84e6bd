//! Random statements that change a table as a whole. Each must succeed.

use fastrand::Rng;

use super::table::{Engine, PARTITIONS, Table, pick};

pub(crate) const ROWS: usize = 180;

/// Returns the statements, and makes `table` what it is after them.
pub(crate) fn random(rng: &mut Rng, table: &mut Table, masks_k: bool) -> Vec<String> {
    let (name, engine) = (table.name.clone(), table.engine);
    let rename = |from: &str, to: &str| format!("ALTER TABLE {from} RENAME TO {to}");
    if table.partitions.is_some() && rng.bool() {
        return partitions(rng, table);
    }
    match rng.u8(..9) {
        0 => vec![
            format!("TRUNCATE TABLE {name}"),
            table.insert(rng, ROWS / 2),
        ],
        1 => {
            *table = Table::random(rng, engine, &name, masks_k);
            let drop = vec![format!("DROP TABLE {name}")];
            [drop, table.create(), vec![table.insert(rng, ROWS)]].concat()
        }
        2 => {
            *table = Table::random(rng, engine, "staging", masks_k);
            let mut statements = table.create();
            statements.push(table.insert(rng, ROWS));
            statements.push(match engine {
                Engine::Postgres => [rename(&name, "old"), rename("staging", &name)].join("; "),
                _ => format!("RENAME TABLE {name} TO old, staging TO {name}"),
            });
            table.name = name;
            statements.push(table.insert(rng, 5));
            statements.extend(["TRUNCATE TABLE old", "DROP TABLE old"].map(String::from));
            statements
        }
        3 => {
            let delete = format!("DELETE FROM away WHERE id % 9 = {}", rng.u8(..9));
            vec![rename(&name, "away"), delete, rename("away", &name)]
        }
        _ => columns(rng, table),
    }
}

fn columns(rng: &mut Rng, table: &mut Table) -> Vec<String> {
    let (new, count) = (table.new_column(rng), table.columns.len());
    let old = rng.choice(0..count);
    let change = match (rng.u8(..6), old, new) {
        (0, Some(old), _) | (_, Some(old), None) => {
            format!("DROP COLUMN {}", table.columns.remove(old).0)
        }
        (1, Some(old), Some((name, _))) => {
            let old = std::mem::replace(&mut table.columns[old].0, name);
            format!("RENAME COLUMN {old} TO {name}")
        }
        (2, Some(old), _) => {
            let (name, kind) = &mut table.columns[old];
            // Any other value would not be text.
            let is_binary = kind.0.contains("binary");
            *kind = (if is_binary { "varbinary(300)" } else { "text" }, &["'t'"]);
            match table.engine {
                Engine::Postgres => format!("ALTER {name} TYPE text USING {name}::text || '!'"),
                _ => format!("MODIFY {name} {}", kind.0),
            }
        }
        (3, Some(old), Some((_, kind))) => {
            let name = table.columns.remove(old).0;
            table.columns.push((name, kind));
            let alter = format!("ALTER TABLE {}", table.name);
            let add = format!("{alter} ADD COLUMN {name} {}", kind.0);
            return vec![format!("{alter} DROP COLUMN {name}"), add];
        }
        (choice, _, new) => {
            let (name, kind) = new.unwrap();
            table.columns.push((name, kind));
            // MySQL has no plain default for JSON.
            let has_default = choice == 4 && kind.0 != "json";
            let default = if has_default {
                pick(rng, kind.1)
            } else {
                "NULL"
            };
            format!("ADD COLUMN {name} {} DEFAULT {default}", kind.0)
        }
    };
    vec![format!("ALTER TABLE {} {change}", table.name)]
}

fn partitions(rng: &mut Rng, table: &Table) -> Vec<String> {
    let (name, index, last) = (&table.name, rng.u32(..PARTITIONS), PARTITIONS - 1);
    let (partition, alter) = (table.partition(index), format!("ALTER TABLE {name}"));
    let delete = |from: &str| format!("DELETE FROM {from} WHERE id % 5 = {index}");
    match (rng.u8(..3), table.engine) {
        (0, Engine::Postgres) => vec![format!("TRUNCATE {partition}")],
        (0, _) => vec![format!("{alter} TRUNCATE PARTITION {partition}")],
        (1, Engine::Postgres) => vec![
            format!("DROP TABLE {partition}"),
            table.create_partition(index),
        ],
        (1, _) => vec![
            format!("{alter} DROP PARTITION {}", table.partition(last)),
            table.create_partition(last),
        ],
        (_, Engine::Postgres) => vec![
            format!("{alter} DETACH PARTITION {partition}"),
            delete(&partition),
            format!(
                "{alter} ATTACH PARTITION {partition} {}",
                table.bounds(index)
            ),
        ],
        _ => {
            let exchange = format!("{alter} EXCHANGE PARTITION {partition} WITH TABLE away");
            vec![
                // MySQL refuses the exchange after a column was added or dropped in place.
                format!("{alter} FORCE"),
                format!("CREATE TABLE away LIKE {name}"),
                "ALTER TABLE away REMOVE PARTITIONING".to_owned(),
                exchange.clone(),
                delete("away"),
                exchange,
                "DROP TABLE away".to_owned(),
            ]
        }
    }
}
