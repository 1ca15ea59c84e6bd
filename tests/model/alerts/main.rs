//! The shipped alerts, on the series that the operator and the proxy export during ordinary incidents.
//!
//! Each incident of the [table](incidents) runs on the model of Kubernetes, and is scraped once a minute. promtool
//! evaluates `deploy/monitoring/rules.yaml` on those series, for each incident alone and for pairs of them.
#![cfg(test)]

mod incidents;
mod installation;
mod judge;
mod parallel;
mod promtool;
mod proxy;
mod recording;
mod timetable;

use std::sync::LazyLock;

use incidents::{INCIDENTS, Incident, RUN_TOGETHER};
use promtool::Fired;
use recording::Recording;

/// Uses the operator's allocator, because the model spends a fifth of its time allocating memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// An incident that has happened alone.
struct Alone {
    incident: &'static Incident,
    recording: Recording,
    fired: Vec<Fired>,
}

static ALONE: LazyLock<Vec<Alone>> = LazyLock::new(|| {
    let run = |incident: &'static Incident| {
        let recording = Recording::of(incident);
        Alone {
            incident,
            fired: promtool::evaluate(&recording.series()),
            recording,
        }
    };
    parallel::map(INCIDENTS, run)
});

fn alone(name: &str) -> &'static Alone {
    ALONE.iter().find(|it| it.incident.name == name).unwrap()
}

/// Prints how many cases have failed, and fails if any has. Each has its name and its faults.
fn conclude(what: &str, cases: &[(String, Vec<String>)]) {
    let failed: Vec<_> = cases.iter().filter(|it| !it.1.is_empty()).collect();
    for (name, faults) in &failed {
        println!("{name}: {}", faults.join("; "));
    }
    println!("{} of {} {what} failed", failed.len(), cases.len());
    assert!(failed.is_empty() && !cases.is_empty());
}

fn judge_pairs(what: &str, pairs: &[[&Alone; 2]], recordings: &[Recording]) {
    let judge = |(&[first, second], fired): (&[&Alone; 2], Vec<Fired>)| {
        let name = format!("{}, and then {}", first.incident.name, second.incident.name);
        let alone = [first, second].map(|it| (it.incident, &it.fired[..]));
        (name, judge::pair(alone, &fired))
    };
    let series = recordings.iter().map(Recording::series).collect::<Vec<_>>();
    let cases = pairs.iter().zip(promtool::evaluate_all(&series));
    conclude(what, &cases.map(judge).collect::<Vec<_>>());
}

#[test]
fn each_incident_raises_its_alerts_and_no_others() {
    let judge = |it: &Alone| {
        println!("{}: {:?}", it.incident.name, it.fired);
        let faults = judge::alone(it.incident, &it.fired);
        (it.incident.name.to_owned(), faults)
    };
    conclude("incidents", &ALONE.iter().map(judge).collect::<Vec<_>>());
}

mod long {
    use super::*;

    #[test]
    fn of_two_incidents_on_one_object_only_a_cause_silences_the_other() {
        let pairs = RUN_TOGETHER.map(|names| names.map(alone));
        let recordings = parallel::map(&pairs, |pair| {
            Recording::of_pair(pair.map(|it| it.incident))
        });
        judge_pairs("pairs in the model", &pairs, &recordings);
    }

    #[test]
    fn of_two_incidents_on_different_objects_only_a_cause_silences_the_other() {
        let mut pairs = Vec::new();
        for first in ALONE.iter() {
            let others = ALONE
                .iter()
                .filter(|it| it.incident.on != first.incident.on);
            pairs.extend(others.map(|second| [first, second]));
        }
        let overlay =
            |pair: &[&Alone; 2]| Recording::overlay(pair.map(|it| (it.incident.on, &it.recording)));
        let recordings = pairs.iter().map(overlay).collect::<Vec<_>>();
        judge_pairs("overlaid pairs", &pairs, &recordings);
    }
}
