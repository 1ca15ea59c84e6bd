//! Renders the overview for a terminal.

use std::collections::BTreeMap;
use std::fmt::Write;

use anstyle::{AnsiColor, Style};
use chrono::{DateTime, Utc};

use super::guest;
use super::overview::{Broker, Cluster, Dependent, Dependents, Operator, Overview};
use super::severity::Severity;
use super::why::Why;
use crate::text::{Cell, age, count, no_cluster, table, tables, wrapped};

/// How many resources with the same problem are named. The rest are only counted.
const NAMED: usize = 3;
/// How many healthy clusters get a row.
const WELL: usize = 12;

/// How many clusters the closing line names.
const SUMMARIZED: usize = 10;
/// The width of the column for what a broker waits for, on a terminal with 80 columns.
const WAITS_WIDTH: usize = 36;

const STRONG: Style = Style::new().bold();

/// The style of a phase. It sets both colours, so that it is readable on any terminal background.
pub fn badge(phase: &str) -> Style {
    let (text, colour) = match phase {
        "Ready" => (AnsiColor::Black, AnsiColor::Green),
        "Degraded" => (AnsiColor::BrightWhite, AnsiColor::Red),
        "Pending" | "Provisioning" | "Scaling" | "Upgrading" | "Terminating" => {
            (AnsiColor::Black, AnsiColor::Yellow)
        }
        _ => return STRONG,
    };
    Style::new()
        .fg_color(Some(text.into()))
        .bg_color(Some(colour.into()))
}

/// Renders the whole overview. `wide`: a row for every cluster.
pub fn draw(
    overview: &Overview,
    namespace: Option<&str>,
    now: DateTime<Utc>,
    width: usize,
    wide: bool,
) -> String {
    let mut screen = match overview.operator {
        Operator::NotReady => {
            wrapped(
                "",
                "No operator is ready: what follows may be out of date. See its pods: kubectl get pods -A -l rivven.io/operator=true",
                width,
            ) + "\n"
        }
        Operator::Absent => {
            wrapped(
                "",
                "No operator pod was found: unless one runs elsewhere, what follows is out of date.",
                width,
            ) + "\n"
        }
        Operator::Ready | Operator::Unknown => String::new(),
    };
    match overview.clusters.as_slice() {
        [] if overview.as_guest.is_empty() => screen.push_str(&no_cluster(namespace)),
        [] => {}
        [one] => screen.push_str(&in_full(one, now, width)),
        many => screen.push_str(&in_brief(many, now, width, wide)),
    }
    if !overview.as_guest.is_empty() {
        let gap = if overview.clusters.is_empty() {
            ""
        } else {
            "\n"
        };
        let _ = write!(screen, "{gap}{}", guest::draw(&overview.as_guest, width));
    }
    if !overview.others.is_empty() {
        let _ = write!(screen, "\n{STRONG}Of other clusters{STRONG:#}\n");
        screen.push_str(&dependents(&overview.others, "", width));
    }
    screen
}

/// The closing line, which stays on the screen when the rest has scrolled away.
pub fn summary(overview: &Overview) -> String {
    let those = |worst: Severity, one: &str, many: &str| {
        let clusters = by_severity(&overview.clusters)
            .into_iter()
            .filter(|cluster| cluster.severity <= worst);
        let mut names: Vec<String> = clusters
            .map(|one| format!("{}/{}", one.namespace, one.name))
            .collect();
        let number = names.len();
        if number > SUMMARIZED {
            names.truncate(SUMMARIZED);
            names.push(format!("and {} more", number - SUMMARIZED));
        }
        let what = if number == 1 { one } else { many };
        (number > 0).then(|| format!("{} {what}: {}", count(number, "cluster"), names.join(", ")))
    };
    let line = those(
        Severity::TakesNoRecords,
        "takes no records",
        "take no records",
    )
    .or_else(|| {
        those(
            Severity::LostRecords,
            "has lost records",
            "have lost records",
        )
    })
    .or_else(|| those(Severity::Unsettled, "needs attention", "need attention"))
    .unwrap_or_else(|| match overview.others.len() {
        0 => "No cluster needs attention.".to_owned(),
        others => format!(
            "No cluster needs attention, but see {} above.",
            count(others, "other object")
        ),
    });
    match overview.operator {
        Operator::Ready | Operator::Unknown => line,
        Operator::NotReady | Operator::Absent => {
            format!("No operator is ready. Last known: {line}")
        }
    }
}

/// Sorts the worst first. At equal severity, a degraded cluster comes before one that is starting.
fn by_severity(clusters: &[Cluster]) -> Vec<&Cluster> {
    let mut sorted: Vec<&Cluster> = clusters.iter().collect();
    sorted.sort_by_key(|cluster| (cluster.severity, state(cluster) != "Degraded"));
    sorted
}

/// The phase, or the reason if the user stopped or paused the cluster.
fn state(cluster: &Cluster) -> &str {
    if cluster.is_stopped() || cluster.severity == Severity::Paused {
        &cluster.why.reason
    } else {
        cluster.phase.as_deref().unwrap_or("new")
    }
}

/// Renders a message and its remedy.
fn explained(first: &str, why: &Why, width: usize) -> String {
    let mut text = if why.message.is_empty() {
        String::new()
    } else {
        wrapped(first, &why.message, width)
    };
    if let Some(remedy) = why.remedy_to_add() {
        text.push_str(&wrapped(
            &format!("{}→ ", " ".repeat(first.chars().count())),
            remedy,
            width,
        ));
    }
    text
}

fn in_full(cluster: &Cluster, now: DateTime<Utc>, width: usize) -> String {
    let phase = state(cluster);
    let badge = badge(phase);
    let mut screen = format!(
        "{STRONG}{}{STRONG:#} in {}  {badge} {phase} {badge:#}",
        cluster.name, cluster.namespace
    );
    // The table below shows which brokers are ready.
    let is_obvious = !cluster.brokers.is_empty() || phase == "Ready" || cluster.is_stopped();
    if let Some(ready) = cluster.ready.as_ref().filter(|_| !is_obvious) {
        let _ = write!(screen, "  {ready} ready");
    }
    if cluster.since.is_some() {
        let _ = write!(screen, "  since {}", age(cluster.since, now));
    }
    screen.push('\n');
    screen.push_str(&explained("  ", &cluster.why, width));
    if !cluster.brokers.is_empty() {
        let rows: Vec<_> = cluster
            .brokers
            .iter()
            .map(|one| broker(one, &cluster.why))
            .collect();
        screen.push('\n');
        screen.push_str(&table(
            2,
            &[
                "BROKER",
                "READY",
                "VERSION",
                "VOLUME",
                "RESTARTS",
                "WAITS FOR",
            ],
            &rows,
            width,
        ));
    }
    screen.push('\n');
    for why in &cluster.waits_for {
        screen.push_str(&explained("  Waits     ", why, width));
    }
    if !cluster.next.is_empty() {
        screen.push_str(&wrapped(
            "  Next      ",
            &cluster.next.join(", then "),
            width,
        ));
    }
    for why in &cluster.attention {
        screen.push_str(&explained("  Attention ", why, width));
    }
    for (title, of) in [
        ("  Topics    ", &cluster.topics),
        ("  Connects  ", &cluster.connects),
        ("  Backups   ", &cluster.backups),
        ("  Restores  ", &cluster.restores),
        ("  Users     ", &cluster.users),
    ] {
        // Most clusters never need a restore.
        if matches!(title.trim(), "Restores" | "Users") && of.count == 0 {
            continue;
        }
        screen.push_str(title);
        screen.push_str(&tally(of));
        if title.contains("Backups") && of.count > 0 {
            let _ = match of.last_rehearsal {
                Some(_) => write!(screen, ", rehearsed {} ago", age(of.last_rehearsal, now)),
                None => write!(screen, ", never rehearsed"),
            };
        }
        screen.push('\n');
        screen.push_str(&dependents(&of.not_well, &cluster.namespace, width));
        screen.push_str(&dependents(&of.advice, &cluster.namespace, width));
    }
    screen
}

fn broker(broker: &Broker, shown: &Why) -> Vec<Cell> {
    let waits = match &broker.waits_for {
        Some(why) if why.message.len() > WAITS_WIDTH && shown.message.contains(&why.message) => {
            &why.reason
        }
        _ => broker.waits(),
    };
    let text = |value: &Option<String>| Cell::from(value.as_deref().unwrap_or("-"));
    let name = if broker.leader {
        format!("{} leads", broker.ordinal)
    } else {
        broker.ordinal.to_string()
    };
    vec![
        name.into(),
        if broker.ready {
            "yes".into()
        } else {
            Cell::styled("no", STRONG)
        },
        text(&broker.version),
        broker.disk().into(),
        broker.restarts.to_string().into(),
        waits.into(),
    ]
}

fn tally(of: &Dependents) -> String {
    if of.count > 0 && of.count == of.waiting + of.stopped {
        return format!("{} waiting for the cluster", of.count);
    }
    let some = |number: usize, what: &str| {
        if number == 0 {
            String::new()
        } else {
            format!(", {number} {what}")
        }
    };
    format!(
        "{}{}{}",
        of.count,
        some(of.not_well.len(), "unhealthy"),
        some(of.waiting + of.stopped, "waiting for the cluster")
    )
}

/// The table cell for a count: `3`, or `1/3` if only one of three is healthy.
fn share(of: &Dependents) -> String {
    match of.not_well.len() + of.waiting {
        0 => of.count.to_string(),
        not_well => format!("{}/{}", of.count - not_well, of.count),
    }
}

/// Renders the resources that need attention, grouped by reason and remedy.
fn dependents(all: &[Dependent], home: &str, width: usize) -> String {
    // The commands of a remedy differ by namespace.
    let mut reasons: Vec<_> = all
        .iter()
        .map(|one| (&one.why.reason, &one.why.remedy))
        .collect();
    reasons.sort_unstable();
    reasons.dedup();
    let mut screen = String::new();
    for (reason, remedy) in reasons {
        let alike: Vec<&Dependent> = all
            .iter()
            .filter(|one| (&one.why.reason, &one.why.remedy) == (reason, remedy))
            .collect();
        for one in alike.iter().take(NAMED) {
            let whose = if one.namespace == home {
                one.name.clone()
            } else {
                format!("{}/{}", one.namespace, one.name)
            };
            screen.push_str(&wrapped(
                "    ",
                &format!("{whose}: {}", one.why.message),
                width,
            ));
        }
        if alike.len() > NAMED {
            let _ = writeln!(screen, "    and {} more with {reason}", alike.len() - NAMED);
        }
        if let Some(remedy) = alike.first().and_then(|one| one.why.remedy_to_add()) {
            screen.push_str(&wrapped("    → ", remedy, width));
        }
    }
    screen
}

fn in_brief(clusters: &[Cluster], now: DateTime<Utc>, width: usize, wide: bool) -> String {
    let (well, notable): (Vec<&Cluster>, Vec<&Cluster>) = by_severity(clusters)
        .into_iter()
        .partition(|cluster| cluster.severity == Severity::Well);
    // A summary line for a single omitted cluster would take as much room as its row.
    let shown = if wide || well.len() == WELL + 1 {
        well.len()
    } else {
        well.len().min(WELL)
    };
    let rows: Vec<Vec<Cell>> = notable
        .iter()
        .chain(&well[..shown])
        .map(|cluster| row(cluster, now))
        .collect();
    let head = [
        "CLUSTER", "PHASE", "READY", "VERSION", "TOPICS", "CONNECTS", "SINCE",
    ];
    let mut screen = tables(&head, &rows, width);
    if shown < well.len() {
        let _ = writeln!(
            screen,
            "and {} more that are healthy; -o wide shows all",
            well.len() - shown
        );
    }
    for cluster in notable.iter().filter(|cluster| !cluster.well) {
        let _ = write!(
            screen,
            "\n{STRONG}{}/{}{STRONG:#}\n",
            cluster.namespace, cluster.name
        );
        if cluster.phase.as_deref() != Some("Ready") || cluster.why.reason != "AsWanted" {
            screen.push_str(&explained("  ", &cluster.why, width));
        }
        // The row may show Ready, so add the reason of each urgent condition.
        for why in &cluster.urgent {
            let _ = writeln!(screen, "  {}:", why.reason);
            screen.push_str(&explained("  ", why, width));
        }
        for of in [
            &cluster.topics,
            &cluster.connects,
            &cluster.backups,
            &cluster.restores,
            &cluster.users,
        ] {
            screen.push_str(&dependents(&of.not_well, &cluster.namespace, width));
        }
    }
    screen + &warnings(clusters, width)
}

/// Lists the clusters and connects that have each warning, also those without a row.
fn warnings(clusters: &[Cluster], width: usize) -> String {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for cluster in clusters {
        // A warning can also be the reason of a cluster that is Ready.
        let own = Some(&cluster.why)
            .filter(|it| cluster.severity == Severity::Well && it.reason != "AsWanted");
        for why in cluster.attention.iter().chain(own) {
            if cluster.urgent.iter().all(|it| it.reason != why.reason) {
                by_reason
                    .entry(&why.reason)
                    .or_default()
                    .push(format!("{}/{}", cluster.namespace, cluster.name));
            }
        }
        for connect in &cluster.connects.advice {
            by_reason
                .entry(&connect.why.reason)
                .or_default()
                .push(format!("connect {}/{}", connect.namespace, connect.name));
        }
    }
    if by_reason.is_empty() {
        return String::new();
    }
    let mut screen = format!("\n{STRONG}Warnings{STRONG:#}\n");
    for (reason, names) in by_reason {
        let why = Why {
            reason: reason.to_owned(),
            message: format!("{reason}: {}", names.join(", ")),
            remedy: None,
        };
        screen.push_str(&explained("  ", &why, width));
    }
    screen
}

fn row(cluster: &Cluster, now: DateTime<Utc>) -> Vec<Cell> {
    let phase = state(cluster);
    vec![
        format!("{}/{}", cluster.namespace, cluster.name).into(),
        // In a list, only unhealthy clusters are highlighted.
        Cell::styled(
            phase,
            if phase == "Ready" {
                Style::new()
            } else {
                badge(phase)
            },
        ),
        cluster.ready.as_deref().unwrap_or("-").into(),
        cluster.version.as_deref().unwrap_or("-").into(),
        share(&cluster.topics).into(),
        share(&cluster.connects).into(),
        age(cluster.since, now).into(),
    ]
}
