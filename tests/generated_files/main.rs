//! Checks that the CRDs and the reference documentation match the code that they are generated from.
//! `cargo xtask generate` writes them.

mod alerts;
mod conditions;
mod dashboards;
mod fields;
mod guards;
mod queries;
mod reasons;
mod reference;
mod restarts;
mod values;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;

use rivven_operator::api;
use rivven_operator::process::metrics::METRICS;

use crate::dashboards::checks;

/// Every generated file, as path and content.
fn files() -> Result<Vec<(String, String)>, Box<dyn Error>> {
    let mut files = vec![
        ("docs/reference/phases.md".to_owned(), reference::phases()),
        ("docs/reference/guards.md".to_owned(), guards::page()?),
        ("docs/reference/reasons.md".to_owned(), reasons::page()?),
        (
            "docs/reference/conditions.md".to_owned(),
            conditions::page()?,
        ),
        ("docs/dev/state.md".to_owned(), reference::state()),
        ("docs/reference/metrics.md".to_owned(), reference::metrics()),
        ("docs/reference/fields.md".to_owned(), fields::page()?),
    ];
    for crd in api::crds() {
        let yaml = api::crd_yaml(&crd)?;
        for folder in ["deploy/crds", "charts/rivven-operator/files/crds"] {
            let file = format!("{folder}/{}_{}.yaml", crd.spec.group, crd.spec.names.plural);
            files.push((file, yaml.clone()));
        }
    }
    let helpers = fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("charts/rivven/templates/_helpers.tpl"),
    )?;
    files.push((
        "charts/rivven/values.schema.json".to_owned(),
        values::schema(&helpers)?,
    ));
    files.push((
        "deploy/monitoring/rules_test.yaml".to_owned(),
        alerts::cases::file(),
    ));
    files.push((
        "deploy/monitoring/incidents_test.yaml".to_owned(),
        alerts::incidents::file(),
    ));
    let mut monitoring = vec![("rules.yaml".to_owned(), alerts::rules::file())];
    monitoring.extend(
        dashboards::DASHBOARDS
            .iter()
            .map(|one| (format!("{}.json", one.file), one.json())),
    );
    for (file, content) in monitoring {
        for folder in [
            "deploy/monitoring",
            "charts/rivven-operator/files/monitoring",
        ] {
            files.push((format!("{folder}/{file}"), content.clone()));
        }
    }
    Ok(files)
}

#[test]
fn generated_files_are_up_to_date() -> Result<(), Box<dyn Error>> {
    let write = std::env::var_os("UPDATE_GENERATED").is_some();
    let mut stale = Vec::new();
    for (path, content) in files()? {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(&path);
        if fs::read_to_string(&file).is_ok_and(|current| current == content) {
            continue;
        }
        if write {
            fs::write(&file, content)?;
            println!("wrote {path}");
        } else {
            stale.push(path);
        }
    }
    assert!(
        stale.is_empty(),
        "run `cargo xtask generate` and commit what it writes; stale: {stale:?}"
    );
    Ok(())
}

#[test]
fn alerts_and_dashboards_query_only_existing_metrics() {
    assert_eq!(
        checks::unknown("rate(rivven_gone[5m]) / rivven_operator_leader_bucket"),
        ["rivven_gone", "rivven_operator_leader_bucket"]
    );
    let alerts = alerts::all();
    for query in alerts
        .clone()
        .map(alerts::fault)
        .chain(checks::queries(".*"))
    {
        assert!(
            checks::unknown(&query).is_empty(),
            "{:?} in {query}",
            checks::unknown(&query)
        );
    }
    // The test cases also use only series that the operator exports.
    for series in alerts.flat_map(|alert| alerts::cases::series(alert).concat()) {
        let name = series.split(['{', ' ']).next().unwrap_or_default();
        if name.starts_with("rivven_connect_") {
            // The worker's tests check the labels of its metrics.
            continue;
        }
        let metric = METRICS.iter().find(|metric| metric.name == name);
        let labels: Vec<&str> = alerts::labels(&series)
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(
            metric.map(|metric| metric.labels),
            Some(&labels[..]),
            "{series}"
        );
    }
}

#[test]
fn every_alert_links_to_a_manual_section_that_names_it() -> Result<(), Box<dyn Error>> {
    let manual = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(alerts::MANUAL))?;
    let sections = manual
        .split("\n## ")
        .skip(1)
        .filter_map(|section| section.split_once('\n'));
    let sections: BTreeMap<String, &str> = sections
        .map(|(title, text)| (title.to_lowercase().replace(' ', "-"), text))
        .collect();
    for alert in alerts::all() {
        let section = sections.get(alert.section).ok_or(alert.section)?;
        assert!(
            section.contains(&format!("`{}`", alert.name)),
            "{} is not in {}",
            alert.name,
            alert.section
        );
    }
    Ok(())
}
