//! The two rules that alerts must obey. Each function returns what has broken them.

use crate::incidents::Incident;
use crate::promtool::Fired;
use crate::timetable::{DELAY, END, REPAIR};

/// From the least urgent to the most urgent.
const SEVERITIES: [&str; 3] = ["info", "warning", "critical"];
const OF_DISKS: [&str; 5] = [
    "RivvenDiskUsageHigh",
    "RivvenDiskFillingUp",
    "RivvenDiskFullSoon",
    "RivvenDiskAlmostFull",
    "RivvenWritesRefused",
];
/// By so many minutes two runs in the model can differ, because the operator polls at other moments.
const SLACK: usize = 2;
/// The same for the forecast over 30 minutes. The second incident of a pair has a longer quiet past, which delays it.
const FORECAST_SLACK: usize = 6;

fn urgency(alert: &Fired) -> [Option<usize>; 2] {
    [
        SEVERITIES.iter().position(|it| *it == alert.severity),
        OF_DISKS.iter().position(|it| *it == alert.name),
    ]
}

/// An incident raises the alerts of its row, none of them below one that already fires, and the repair ends them.
pub fn alone(incident: &Incident, fired: &[Fired]) -> Vec<String> {
    let mut faults = Vec::new();
    if !fired.iter().map(|it| &it.name).eq(incident.alerts) {
        faults.push(format!(
            "it must raise {:?}, and has raised {fired:?}",
            incident.alerts
        ));
    }
    for alert in fired {
        let is_above = |other: &&Fired| {
            (other.first..=other.last).contains(&alert.first) && urgency(other) > urgency(alert)
        };
        if let Some(above) = fired.iter().find(is_above) {
            faults.push(format!("{alert:?} begins below {above:?}"));
        }
        if alert.last == END - 1 {
            faults.push(format!("{alert:?} outlasts the repair"));
        }
    }
    if !fired.is_empty() && fired.iter().all(|it| it.last < REPAIR) {
        faults.push("no alert lasts until the repair".to_owned());
    }
    faults
}

/// Each of two incidents raises the alerts that it raises alone, for as long, and together they raise no other. But
/// the second raises none if the first is its cause.
pub fn pair(alone: [(&Incident, &[Fired]); 2], fired: &[Fired]) -> Vec<String> {
    let [(first, of_first), (second, of_second)] = alone;
    let mut expected = of_first.iter().map(|it| (it, 0)).collect::<Vec<_>>();
    if !first.causes.contains(&second.symptom) {
        expected.extend(of_second.iter().map(|it| (it, DELAY)));
    }
    expected.retain(|(alert, delay)| alert.first + delay < REPAIR);

    let is_same = |one: &Fired, other: &Fired| one.name == other.name && one.about == other.about;
    let mut faults = Vec::new();
    for (alert, delay) in &expected {
        let minutes = (alert.last + delay + 1).min(REPAIR) - (alert.first + delay);
        let found = fired.iter().find(|it| is_same(it, alert));
        let found = found.map_or(0, |it| it.minutes);
        let is_forecast = alert.name == "RivvenDiskFillingUp";
        let slack = if is_forecast { FORECAST_SLACK } else { SLACK };
        if found == 0 || found + slack < minutes {
            let name = &alert.name;
            faults.push(format!(
                "{name} fires for {found} minutes instead of {minutes}"
            ));
        }
    }
    for alert in fired {
        if !expected.iter().any(|(it, _)| is_same(it, alert)) {
            faults.push(format!("{alert:?} is one too many"));
        }
    }
    faults
}
