//! Formats results as Markdown, and writes them to `docs/reference/performance.md` or a copy of it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// Replaces the text between the two markers of section `part`, and adds the date and the machine.
pub fn write(page: &Path, part: &str, results: &str) -> Result<()> {
    let text = fs::read_to_string(page)?;
    let (begin, end) = (format!("<!-- {part} -->"), format!("<!-- /{part} -->"));
    let missing = || format!("{} has no {begin} followed by {end}", page.display());
    let (before, rest) = text.split_once(&begin).with_context(missing)?;
    let (_, after) = rest.split_once(&end).with_context(missing)?;
    let (date, machine) = (chrono::Utc::now().format("%Y-%m-%d"), machine()?);
    let section = format!("{begin}\n\n{results}\nMeasured on {date}: {machine}.\n\n{end}");
    Ok(fs::write(page, [before, &section, after].concat())?)
}

fn machine() -> Result<String> {
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let model = processors
        .lines()
        .find_map(|line| Some(line.strip_prefix("model name")?.split_once(": ")?.1));
    let cores = std::thread::available_parallelism()?;
    Ok(format!("{cores} cores of {}", model.unwrap_or("x86-64")))
}

/// Returns a Markdown table. The first row is the header.
pub fn table(rows: &[Vec<String>]) -> String {
    let mut lines: Vec<String> = rows
        .iter()
        .map(|row| format!("| {} |\n", row.join(" | ")))
        .collect();
    let columns = rows.first().map_or(0, Vec::len);
    lines.insert(1.min(lines.len()), format!("|{}\n", "---|".repeat(columns)));
    lines.concat()
}

/// Returns a row with one cell for each item.
pub fn row<T>(title: &str, items: &[T], cell: impl Fn(&T) -> String) -> Vec<String> {
    let cells = items.iter().map(cell);
    std::iter::once(title.to_owned()).chain(cells).collect()
}

/// Returns a table that shows whether each performance target is met.
pub fn targets(targets: impl IntoIterator<Item = (String, bool)>) -> String {
    let head = vec!["Target".to_owned(), "Holds".to_owned()];
    let rows = targets
        .into_iter()
        .map(|(target, holds)| vec![target, if holds { "yes" } else { "**no**" }.to_owned()]);
    table(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

/// The values of one metric over several runs.
pub struct Spread(Vec<f64>);

impl Spread {
    pub fn of<T>(runs: &[T], value: impl Fn(&T) -> f64) -> Self {
        let mut values: Vec<f64> = runs.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        Self(values)
    }

    pub fn median(&self) -> f64 {
        self.0[self.0.len() / 2]
    }

    /// Formats the values with their range, such as `2.0 (1.5 to 2.5)`.
    pub fn text(&self, digits: usize) -> String {
        let (least, most) = (self.0[0], self.0[self.0.len() - 1]);
        let median = self.median();
        format!("{median:.digits$} ({least:.digits$} to {most:.digits$})")
    }
}

#[allow(clippy::cast_precision_loss, reason = "counts are small")]
pub const fn number(count: usize) -> f64 {
    count as f64
}
