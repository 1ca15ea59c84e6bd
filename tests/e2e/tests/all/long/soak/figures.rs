//! Measurements taken at one point of the soak test, and their comparison with later measurements.

use std::fmt::Write;

use anyhow::{Result, ensure};

#[derive(Clone, Copy)]
pub enum Unit {
    Bytes,
    Count,
    Milliseconds,
}

impl Unit {
    pub fn show(self, value: u64) -> String {
        match self {
            Self::Bytes => format!("{}.{} MiB", value >> 20, ((value * 10) >> 20) % 10),
            Self::Count => value.to_string(),
            Self::Milliseconds => format!("{}.{:02} s", value / 1000, value % 1000 / 10),
        }
    }
}

struct Figure {
    name: (&'static str, &'static str),
    unit: Unit,
    value: u64,
    /// How much the value may grow. With `None`, the value is printed but not checked.
    margin: Option<u64>,
}

#[derive(Default)]
pub struct Figures(Vec<Figure>);

impl Figures {
    /// Adds a measurement. `name` holds the component and the measured quantity.
    pub fn add(
        &mut self,
        name: (&'static str, &'static str),
        unit: Unit,
        value: u64,
        margin: Option<u64>,
    ) {
        self.0.push(Figure {
            name,
            unit,
            value,
            margin,
        });
    }

    /// Prints both sets of measurements as a table, and fails if a value grew by more than its margin.
    pub fn compare(&self, later: &Self, [first, second]: [&str; 2]) -> Result<()> {
        let mut table = format!("| Part | Figure | After {first} | After {second} | May grow by |");
        table += "\n|---|---|---|---|---|";
        let (mut rows, mut grown) = (Vec::from_iter(&later.0), Vec::new());
        rows.sort_by_key(|figure| figure.name.0);
        for figure in rows {
            let (part, what) = figure.name;
            let before = self.0.iter().find(|before| before.name == figure.name);
            let before = before.map(|before| before.value);
            let show = |value: Option<u64>| value.map(|value| figure.unit.show(value));
            let cells = [before, Some(figure.value), figure.margin].map(show);
            let cells = cells.map(Option::unwrap_or_default).join(" | ");
            write!(table, "\n| {part} | {what} | {cells} |")?;
            let most = before.zip(figure.margin).map(|(a, b)| a + b);
            if most.is_some_and(|most| figure.value > most) {
                grown.push(format!("{part}: {what}"));
            }
        }
        println!("\n{table}\n");
        ensure!(
            grown.is_empty(),
            "these grow with the records that have expired: {}",
            grown.join("; ")
        );
        Ok(())
    }
}
