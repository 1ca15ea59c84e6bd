//! Draws a view within the width and the height of a terminal.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Write;

use anstyle::Style;
use chrono::{TimeDelta, Utc};
use rivven_fsm::cluster::canary;
use rivven_operator::api::ByteCount;
use rivven_operator::names;
use serde_json::Value;
use unicode_width::UnicodeWidthStr;

use super::traffic::{Disk, Rates};
use super::view::{Objects, View};
use crate::status::screen::badge;
use crate::text::{self, Cell, UNKNOWN, age, bytes, count, plain, shortened, wrapped};

/// A longer forecast says nothing.
const HORIZON: TimeDelta = TimeDelta::days(30);

/// A table whose most important rows come first.
struct Table {
    head: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

pub fn draw(view: &View, width: usize, height: usize) -> String {
    let mut screen = summary(view, width);
    let mut tables = vec![guests(view), topics(view), groups(view), connectors(view)];
    tables.retain(|table| !table.rows.is_empty());
    // A table also needs an empty line and its head. Short tables leave their room to the others.
    let room = height.saturating_sub(screen.lines().count() + 2 * tables.len());
    let lengths = || tables.iter().map(|table| table.rows.len());
    let fits = |most: &usize| lengths().map(|it| it.min(*most)).sum::<usize>() <= room;
    let most = (1..=lengths().sum()).rev().find(fits).unwrap_or(1);
    for table in tables {
        screen.push('\n');
        screen.push_str(&table.draw(width, most));
    }
    screen.split_inclusive('\n').take(height).collect()
}

fn summary(view: &View, width: usize) -> String {
    let status = view.objects.as_ref().map_or(&Value::Null, |it| &it.cluster);
    let phase = plain(status["phase"].as_str().unwrap_or(UNKNOWN));
    let reason = plain(
        status["reason"]
            .as_str()
            .filter(|it| *it != "AsWanted")
            .unwrap_or_default(),
    );
    let name = shortened(
        &view.name,
        width.saturating_sub(phase.width() + reason.width() + 5),
    );
    let (strong, badge) = (Style::new().bold(), badge(&phase));
    let mut text = format!("{strong}{name}{strong:#}  {badge} {phase} {badge:#} {reason}\n");
    let traffic = &view.traffic;
    for (title, value) in [
        ("Disk     ", traffic.disk.as_ref().map(disk)),
        (
            "Clients  ",
            traffic.connections.map(|it| count(it, "connection")),
        ),
        ("Errors   ", traffic.errors.as_ref().map(errors)),
        ("Backup   ", view.objects.as_ref().map(backups)),
    ] {
        text.push_str(&wrapped(title, &plain(&or_unknown(value)), width));
    }
    if !traffic.limited.is_empty() {
        let limited = traffic.limited.iter();
        let limited =
            limited.map(|(login, share)| format!("{login} {:.0}% of the time", share * 100.0));
        text.push_str(&wrapped("Limited  ", &plain(&list(limited)), width));
    }
    // The later problems mostly have the same cause.
    if let Some(problem) = view.problems.first() {
        text.push_str(&wrapped("Problem  ", &plain(problem), width));
    }
    text
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "the time is below the horizon"
)]
fn disk(disk: &Disk) -> String {
    let forecast = match disk.seconds_until_full {
        _ if disk.writable == 0 => "full: records are refused".to_owned(),
        Some(seconds) if seconds < HORIZON.as_seconds_f64() => {
            format!(
                "full in {} at this rate",
                text::span(TimeDelta::seconds(seconds as i64))
            )
        }
        Some(_) => format!("not full within {} at this rate", text::span(HORIZON)),
        None => format!("trend {UNKNOWN}"),
    };
    let all = disk.used.saturating_add(disk.writable);
    let percent = disk.used.saturating_mul(100) / all.max(1);
    format!(
        "{} of {} ({percent}%), {forecast}",
        bytes(disk.used),
        bytes(all)
    )
}

fn errors(by_outcome: &Rates) -> String {
    list(
        by_outcome
            .iter()
            .map(|(outcome, it)| format!("{outcome} {}/s", rate(*it))),
    )
}

fn backups(objects: &Objects) -> String {
    list(objects.backups.iter().map(|(name, status)| {
        let until = status["recoverableUntil"]
            .as_str()
            .and_then(|it| it.parse().ok());
        let saved = match until {
            Some(_) => format!("saved until {} ago", age(until, Utc::now())),
            None => "nothing saved".to_owned(),
        };
        format!("{name} {}, {saved}", field(&status["phase"]))
    }))
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is not negative"
)]
fn topics(view: &View) -> Table {
    let traffic = &view.traffic;
    let of = |rates: &Option<Rates>, topic: &str| {
        Some(rates.as_ref()?.get(topic).copied().unwrap_or_default())
    };
    let byte_rates =
        |topic| [&traffic.bytes_in, &traffic.bytes_out].map(|it| Some(of(it, topic)? as u64));
    let listed = view.offsets.iter().flat_map(|it| &it.topics);
    let written = traffic.records_in.iter().flat_map(Rates::keys);
    let names: BTreeSet<_> = listed
        .chain(traffic.sizes.keys())
        .chain(written)
        .map(String::as_str)
        .collect();
    let mut names: Vec<_> = names
        .into_iter()
        .filter(|it| !canary::is_reserved(it))
        .collect();
    names.sort_by_key(|topic| Reverse((byte_rates(topic), traffic.sizes.get(*topic))));
    let row = |topic| {
        let records = [&traffic.records_in, &traffic.records_out].map(|it| of(it, topic).map(rate));
        let sizes = byte_rates(topic)
            .into_iter()
            .chain([traffic.sizes.get(topic).copied()]);
        let figures = records.into_iter().chain(sizes.map(|it| it.map(bytes)));
        [plain(topic)]
            .into_iter()
            .chain(figures.map(or_unknown))
            .collect()
    };
    Table {
        head: &[
            "TOPIC",
            "IN/S",
            "OUT/S",
            "BYTES IN/S",
            "BYTES OUT/S",
            "SIZE",
        ],
        rows: names.into_iter().map(row).collect(),
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is not negative"
)]
fn guests(view: &View) -> Table {
    let (traffic, spec) = (
        &view.traffic,
        view.objects.as_ref().and_then(|it| it.spec.as_ref()),
    );
    // Without enforced rules, the proxy counts no topics, and only the spec names the guests.
    let allowed = spec.iter().flat_map(|it| &it.allowed_namespaces);
    let all: BTreeSet<_> = traffic.guests.keys().chain(allowed).collect();
    let beside = |figure: Option<String>, limit: Option<String>| match limit {
        Some(limit) => format!("{} of {limit}", or_unknown(figure)),
        None => or_unknown(figure),
    };
    let row = |guest: &String| {
        let quota = spec
            .and_then(|it| it.quota_of(guest))
            .unwrap_or_default()
            .traffic;
        let sum = |rates: &Option<Rates>, limit: Option<ByteCount>| {
            let own = rates
                .iter()
                .flatten()
                .filter(|(login, _)| namespace_of(login) == Some(guest));
            let sum = bytes(own.map(|(_, rate)| rate).sum::<f64>() as u64);
            beside(rates.is_some().then_some(sum), limit.map(|it| bytes(it.0)))
        };
        let usage = traffic.guests.get(guest);
        vec![
            plain(guest),
            beside(
                usage.map(|it| bytes(it.stored_bytes)),
                usage.and_then(|it| it.storage_limit).map(bytes),
            ),
            beside(
                usage.map(|it| it.partitions.to_string()),
                usage.map(|it| it.partition_limit.to_string()),
            ),
            sum(&traffic.requests, quota.produce_bytes_per_second),
            sum(&traffic.responses, quota.consume_bytes_per_second),
        ]
    };
    Table {
        head: &["GUEST", "STORED", "PARTITIONS", "BYTES IN/S", "BYTES OUT/S"],
        rows: all
            .into_iter()
            .filter(|it| *it != names::EVERY_NAMESPACE)
            .map(row)
            .collect(),
    }
}

/// A guest logs in as `NAMESPACE.NAME`, and its connect as `connect:NAMESPACE.NAME`.
fn namespace_of(login: &str) -> Option<&str> {
    let name = login.rsplit(':').next()?;
    Some(name.split_once('.')?.0)
}

fn groups(view: &View) -> Table {
    let head = &["GROUP", "TOPIC", "LAG"];
    let Some(offsets) = &view.offsets else {
        return Table {
            head,
            rows: vec![vec![UNKNOWN.to_owned(); head.len()]],
        };
    };
    let mut lags: Vec<_> = offsets.lags.iter().collect();
    lags.sort_by_key(|(.., lag)| Reverse(*lag));
    let rows = lags
        .iter()
        .map(|(group, topic, lag)| vec![plain(group), plain(topic), lag.to_string()]);
    Table {
        head,
        rows: rows.collect(),
    }
}

fn connectors(view: &View) -> Table {
    let mut all = Vec::new();
    for (connect, status) in view.objects.iter().flat_map(|it| &it.connects) {
        all.extend(
            status["connectors"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|it| (connect, it)),
        );
    }
    all.sort_by_key(|(_, it)| it["state"] == "Running");
    let row = |(connect, it): (&String, &Value)| {
        let fields = ["type", "state", "recordsPerSecond", "errors", "deadLetters"]
            .map(|name| field(&it[name]));
        [format!("{connect}/{}", field(&it["name"]))]
            .into_iter()
            .chain(fields)
            .collect()
    };
    Table {
        head: &[
            "CONNECTOR",
            "TYPE",
            "STATE",
            "RECORDS/S",
            "ERRORS",
            "DEAD LETTERS",
        ],
        rows: all.into_iter().map(row).collect(),
    }
}

impl Table {
    /// Draws the head and at `most` further lines. The widest columns are shortened until all fit.
    fn draw(mut self, width: usize, most: usize) -> String {
        let all = self.rows.len();
        if all > most {
            self.rows.truncate(most - 1);
        }
        let widest = |(column, title): (usize, &&str)| {
            self.rows
                .iter()
                .map(|row| row[column].width())
                .fold(title.len(), usize::max)
        };
        let widths: Vec<_> = self.head.iter().enumerate().map(widest).collect();
        let fits =
            |limit: &usize| widths.iter().map(|it| it.min(limit) + 2).sum::<usize>() <= width + 2;
        let limit = (1..width).rev().find(fits).unwrap_or(1);
        let head: Vec<_> = self
            .head
            .iter()
            .map(|it| &it[..it.len().min(limit)])
            .collect();
        let cells = |row: &Vec<String>| {
            row.iter()
                .map(|it| Cell::from(shortened(it, limit)))
                .collect()
        };
        let rows: Vec<_> = self.rows.iter().map(cells).collect();
        let mut text = text::table(0, &head, &rows, usize::MAX);
        if all > most {
            let _ = writeln!(text, "and {} more", all - rows.len());
        }
        text
    }
}

fn rate(per_second: f64) -> String {
    let decimals = usize::from(per_second > 0.0 && per_second < 10.0);
    format!("{per_second:.decimals$}")
}

fn field(value: &Value) -> String {
    match value {
        Value::String(text) => plain(text),
        Value::Number(number) => number.to_string(),
        _ => "-".to_owned(),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items
        .reduce(|all, next| format!("{all}; {next}"))
        .unwrap_or_else(|| "none".to_owned())
}

fn or_unknown(text: Option<String>) -> String {
    text.unwrap_or_else(|| UNKNOWN.to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::super::traffic::{History, Traffic};
    use super::super::view::Offsets;
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_guest_has_the_sum_of_its_logins_beside_its_limits() {
        let spec =
            serde_json::json!({ "namespaceQuotas": { "*": { "produceBytesPerSecond": "1Mi" } } });
        let scrape = |bytes: u64| {
            let requests = ["team.a", "connect:team.p", "other"].map(|login| {
                format!("rivven_proxy_request_bytes_total{{user=\"{login}\"}} {bytes}")
            });
            let usage = ["partitions", "partition_limit", "stored_bytes"]
                .map(|name| format!("rivven_proxy_guest_{name}{{guest=\"team\"}} 3"));
            Metrics(format!(
                "rivven_proxy_connections 1\n{}\n{}",
                requests.join("\n"),
                usage.join("\n")
            ))
        };
        let (mut history, began) = (History::default(), Instant::now());
        history.add(began, scrape(0));
        let view = View {
            name: String::new(),
            objects: Some(Objects {
                cluster: Value::Null,
                spec: serde_json::from_value(spec).ok(),
                connects: Vec::new(),
                backups: Vec::new(),
            }),
            traffic: history.add(began + Duration::from_secs(1), scrape(1024)),
            offsets: None,
            problems: Vec::new(),
        };
        assert_eq!(
            guests(&view).rows,
            [["team", &bytes(3), "3 of 3", "2.0Ki of 1.0Mi", &bytes(0)]]
        );
    }

    #[test]
    fn many_long_names_fit_the_terminal_and_the_largest_lag_stays() {
        let name = |number: u64| format!("{}\x1b[2J{number}", "表".repeat(80));
        let view = View {
            name: "n".repeat(109),
            objects: None,
            traffic: Traffic::default(),
            offsets: Some(Offsets {
                topics: (0..100).map(name).collect(),
                lags: (0..100).map(|it| (name(it), name(it), it * 1000)).collect(),
            }),
            problems: Vec::new(),
        };
        for width in [40, 80] {
            let screen = draw(&view, width, 23);
            assert!(!screen.contains("\x1b[2J"));
            let screen = anstream::adapter::strip_str(&screen).to_string();
            assert!(screen.lines().all(|line| line.width() <= width), "{screen}");
            assert_eq!(screen.lines().count(), 23);
            assert!(
                screen.contains("99  99000\n") && screen.ends_with("and 94 more\n"),
                "{screen}"
            );
        }
    }
}
