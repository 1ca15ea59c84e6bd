//! Terminal output: escaping of untrusted text, line wrapping, and tables.

use std::fmt::Write as _;
use std::io::{IsTerminal, Write as _};

use anstyle::Style;
use chrono::{DateTime, TimeDelta, Utc};
pub use rivven_fsm::text::count;
use serde::Serialize;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::commands::{self, aimed};

/// What stands in place of a figure that could not be read.
pub const UNKNOWN: &str = "unknown";
/// The default width.
const WIDTH: usize = 80;
/// The maximum width, because wider lines are hard to read.
const WIDEST: usize = 120;
/// The minimum width of the last column. If that does not fit, the terminal breaks the line.
const LEAST: usize = 16;
/// A last column that needs more than this is wrapped, not moved to a table of its own.
const READABLE: usize = 60;

/// The message that no cluster was found. `namespace` is `None` if all namespaces were searched.
pub fn no_cluster(namespace: Option<&str>) -> String {
    match namespace.map(plain) {
        Some(name) => {
            format!("No Rivven cluster found in namespace {name}; name another one with -n.\n")
        }
        None => "No Rivven cluster found in any namespace.\n".to_owned(),
    }
}

/// The terminal's width, if known.
fn columns() -> Option<usize> {
    let configured = std::env::var("COLUMNS")
        .ok()
        .and_then(|columns| columns.parse().ok());
    configured.or_else(|| {
        terminal_size::terminal_size().map(|(terminal_size::Width(columns), _)| columns.into())
    })
}

/// The width at which text is wrapped.
pub fn width() -> usize {
    columns().unwrap_or(WIDTH).clamp(40, WIDEST)
}

/// The width for [`tables`]: the terminal's width, or unlimited in a file or a pipe, so that `grep`
/// finds whole rows.
pub fn room() -> usize {
    let is_seen = std::env::var_os("COLUMNS").is_some() || std::io::stdout().is_terminal();
    if is_seen {
        columns().unwrap_or(WIDTH).max(40)
    } else {
        usize::MAX
    }
}

/// Prints text, and strips its colours if the output does not support them.
pub fn print(text: &str) -> std::io::Result<()> {
    let mut out = anstream::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Prints text, with the user's flags added by [`aimed`]. Lines are wrapped only on a terminal.
pub fn say(text: &str) -> std::io::Result<()> {
    let wrap = |line: &str| {
        let (indent, line) = line.split_at(line.len() - line.trim_start().len());
        wrapped(indent, line, room())
    };
    print(&text.lines().map(wrap).collect::<String>())
}

/// Prints an error, wrapped on a terminal.
pub fn complain(error: &str) {
    let mut out = std::io::stderr();
    let width = if out.is_terminal() {
        width()
    } else {
        usize::MAX
    };
    let _ = out.write_all(wrapped("kubectl rivven: ", &plain(error), width).as_bytes());
}

/// Prints each warning only once.
#[derive(Default)]
pub struct Warnings(Vec<&'static str>);

impl Warnings {
    pub fn warn(&mut self, warning: &'static str) {
        if !self.0.contains(&warning) {
            self.0.push(warning);
            complain(warning);
        }
    }
}

/// Asks a question. Any answer but a yes is a no, and so is a closed input.
pub async fn ask(question: &str) -> std::io::Result<bool> {
    print(&format!("{question} [y/N] "))?;
    let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    let answer = answer.transpose()?.unwrap_or_default().to_lowercase();
    Ok(matches!(answer.trim(), "y" | "yes"))
}

/// Whether this is a control character or a bidirectional override.
pub fn controls_terminal(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Turns untrusted text into one line that is safe to print. Control characters and bidirectional
/// overrides are shown as escape codes.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.trim().chars() {
        match c {
            '\n' | '\t' => plain.push(' '),
            '\r' => {}
            c if controls_terminal(c) => plain.extend(c.escape_unicode()),
            c => plain.push(c),
        }
    }
    plain
}

/// Wraps `text` at `width`, with `first` as the prefix of a hanging indent. [`aimed`] adds the user's
/// flags to commands. A command stays on one line or continues after `\`, for pasting.
pub fn wrapped(first: &str, text: &str, width: usize) -> String {
    let text = aimed(text);
    let indent = first.width();
    let room = width.saturating_sub(indent);
    let (mut lines, mut line) = (Vec::new(), String::new());
    let mut append = |word: &str, needs: usize, line_end: &str| {
        if !line.is_empty() && line.width() + 1 + needs > room {
            lines.push(std::mem::take(&mut line) + line_end);
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    };
    for unit in commands::units(&text) {
        if unit.width() <= room {
            append(unit, unit.width(), "");
            continue;
        }
        let mut words = commands::words(unit);
        append(words.next().unwrap_or_default(), unit.width(), "");
        words.for_each(|word| append(word, word.width() + 2, " \\"));
    }
    lines.push(line);
    let text = first.to_owned() + &lines.join(&format!("\n{}", " ".repeat(indent)));
    text.trim_end().to_owned() + "\n"
}

/// A cell of a table.
#[derive(Clone, Debug, Default)]
pub struct Cell {
    text: String,
    style: Style,
}

impl Cell {
    /// Text in a style.
    pub fn styled(text: impl Into<String>, style: Style) -> Self {
        Self {
            text: text.into(),
            style,
        }
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            style: Style::new(),
        }
    }
}

/// Renders a table. The last column takes the remaining width, and wraps if necessary.
pub fn table(indent: usize, head: &[&str], rows: &[Vec<Cell>], width: usize) -> String {
    let widths: Vec<usize> = (0..head.len())
        .map(|column| widest(head, rows, column))
        .collect();
    let mut table = String::new();
    let head: Vec<Cell> = head
        .iter()
        .map(|title| Cell::styled(*title, Style::new().bold()))
        .collect();
    for row in std::iter::once(&head).chain(rows) {
        let mut used = indent;
        table.push_str(&" ".repeat(indent));
        for (column, cell) in row.iter().enumerate() {
            let (style, text) = (cell.style, &cell.text);
            if column + 1 == row.len() {
                let lines = wrapped("", text, width.saturating_sub(used).max(LEAST));
                let lines = lines
                    .trim_end()
                    .replace('\n', &format!("\n{}", " ".repeat(used)));
                let _ = write!(table, "{style}{lines}{style:#}");
            } else {
                let gap = " ".repeat(widths[column] - text.width() + 2);
                let _ = write!(table, "{style}{text}{style:#}{gap}");
                used += widths[column] + 2;
            }
        }
        table.truncate(table.trim_end_matches(' ').len());
        table.push('\n');
    }
    table
}

/// Like [`table`], but columns that do not fit move to another table below, which repeats the first
/// column.
pub fn tables(head: &[&str], rows: &[Vec<Cell>], width: usize) -> String {
    let mut groups = vec![vec![0]];
    let mut used = widest(head, rows, 0);
    for column in 1..head.len() {
        let needs = 2 + widest(head, rows, column);
        // The last column is wrapped.
        let needs = if column + 1 == head.len() {
            needs.min(2 + READABLE)
        } else {
            needs
        };
        if used + needs > width {
            groups.push(vec![0]);
            used = widest(head, rows, 0);
        }
        used += needs;
        groups
            .last_mut()
            .into_iter()
            .for_each(|group| group.push(column));
    }
    let part = |group: &Vec<usize>| {
        let head: Vec<&str> = group.iter().map(|column| head[*column]).collect();
        let rows: Vec<Vec<Cell>> = rows
            .iter()
            .map(|row| group.iter().map(|column| row[*column].clone()).collect())
            .collect();
        table(0, &head, &rows, width)
    };
    groups.iter().map(part).collect::<Vec<_>>().join("\n")
}

fn widest(head: &[&str], rows: &[Vec<Cell>], column: usize) -> usize {
    let cells = rows
        .iter()
        .filter_map(|row| row.get(column))
        .map(|cell| cell.text.width());
    cells.chain([head[column].width()]).max().unwrap_or(0)
}

/// Formats a value as JSON, for scripts.
pub fn json(value: &impl Serialize) -> std::io::Result<String> {
    Ok(serde_json::to_string_pretty(value)? + "\n")
}

/// Formats an age in the style of `kubectl`.
pub fn age(since: Option<DateTime<Utc>>, now: DateTime<Utc>) -> String {
    let Some(since) = since else {
        return "-".to_owned();
    };
    span((now - since).max(TimeDelta::zero()))
}

/// Formats a time in one unit, rounded down.
pub fn span(passed: TimeDelta) -> String {
    match (passed.num_days(), passed.num_hours(), passed.num_minutes()) {
        (0, 0, 0) => format!("{}s", passed.num_seconds()),
        (0, 0, minutes) => format!("{minutes}m"),
        (0..=1, hours, _) => format!("{hours}h"),
        (days, ..) => format!("{days}d"),
    }
}

/// Formats a size in Kubernetes' units, such as `1.5Gi`.
pub fn bytes(size: u64) -> String {
    let units = [(40, "Ti"), (30, "Gi"), (20, "Mi"), (10, "Ki")];
    let Some((bits, unit)) = units.into_iter().find(|(bits, _)| size >> bits > 0) else {
        return size.to_string();
    };
    let tenths = (u128::from(size) * 10) >> bits;
    format!("{}.{}{unit}", tenths / 10, tenths % 10)
}

/// Leaves out the middle of a text that is too wide, because similar names differ at their start or their end.
pub fn shortened(text: &str, width: usize) -> String {
    fn fitting(chars: impl Iterator<Item = char>, width: usize) -> usize {
        let lengths = chars.scan(width, |room, c| {
            *room = room.checked_sub(c.width().unwrap_or(0))?;
            Some(c.len_utf8())
        });
        lengths.sum()
    }
    if text.width() <= width {
        return text.to_owned();
    }
    let start = fitting(text.chars(), width.saturating_sub(1) / 2);
    let end = text.len() - fitting(text.chars().rev(), width / 2);
    format!("{}…{}", &text[..start], &text[end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(
            plain("a\u{1b}[2Jb\nc\u{7}\u{202e}d\u{9b}1m"),
            r"a\u{1b}[2Jb c\u{7}\u{202e}d\u{9b}1m"
        );
    }

    #[test]
    fn wrapped_commands_can_be_pasted() {
        assert_eq!(
            wrapped("", "Wait, or see `kubectl get pods`. Then go.", 24),
            "Wait, or see\n`kubectl get pods`. Then\ngo.\n"
        );
        assert_eq!(
            wrapped(
                "  ",
                "run: kubectl annotate rivvencluster x a=b; or wait",
                24
            ),
            "  run:\n  kubectl annotate \\\n  rivvencluster x a=b;\n  or wait\n"
        );
    }

    #[test]
    fn columns_that_do_not_fit_move_to_a_second_table() {
        let rows = [vec![
            "rivven-x-0".into(),
            "3h".into(),
            "node-a".into(),
            "two words".into(),
        ]];
        let head = ["POD", "SINCE", "NODE", "WAITS FOR"];
        let wide = "POD         SINCE  NODE    WAITS FOR\nrivven-x-0  3h     node-a  two words\n";
        let narrow = "POD         SINCE\nrivven-x-0  3h\n\nPOD         NODE\nrivven-x-0  node-a\n\nPOD         WAITS FOR\nrivven-x-0  two words\n";
        let plain = |width| anstream::adapter::strip_str(&tables(&head, &rows, width)).to_string();
        assert_eq!(
            (plain(usize::MAX).as_str(), plain(20).as_str()),
            (wide, narrow)
        );
    }

    #[test]
    fn lines_wrap_at_the_width_with_a_hanging_indent() {
        assert_eq!(
            wrapped("  > ", "one two three four", 14),
            "  > one two\n    three four\n"
        );
        assert_eq!(
            wrapped("", "averyveryverylongword b", 5),
            "averyveryverylongword\nb\n"
        );
    }
}
