//! Compares what the manual says about kinds, fields, defaults and ports with the code.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use rivven_fsm::{Kind, Phase};
use rivven_operator::{api, names};
use rivven_test_support::manual::blocks;
use serde_json::{Value, json};

use super::pages::{FILES, files, manual, spans};

/// The schema of each field of each kind, by its path, such as `RivvenTopic.spec.partitions`.
static FIELDS: LazyLock<Vec<(String, Value)>> = LazyLock::new(|| {
    let mut open: Vec<_> = api::crds()
        .into_iter()
        .map(|crd| {
            let schema = json!(crd.spec.versions[0].schema)["openAPIV3Schema"].take();
            (crd.spec.names.kind, schema)
        })
        .collect();
    let mut all = Vec::new();
    while let Some((path, schema)) = open.pop() {
        let children = schema.get("items").unwrap_or(&schema)["properties"].as_object();
        for (name, child) in children.into_iter().flatten() {
            open.push((format!("{path}.{name}"), child.clone()));
        }
        all.push((path, schema));
    }
    all
});

/// The schemas of the fields whose path ends with `name`.
fn fields(name: &str) -> impl Iterator<Item = &'static Value> + use<> {
    let end = format!(".{}", name.replace("[]", ""));
    let named = FIELDS.iter().filter(move |(path, _)| path.ends_with(&end));
    named.map(|(_, schema)| schema)
}

/// The first cells of the table whose header begins with `title`.
fn first_column(path: &str, title: &str) -> BTreeSet<String> {
    let (_, table) = FILES[path].split_once(&format!("\n| {title} |")).unwrap();
    let rows = table.lines().skip(2).map_while(|row| row.split('|').nth(1));
    rows.map(|cell| cell.trim_matches([' ', '`']).to_owned())
        .collect()
}

fn digits(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_digit()).next().unwrap()
}

/// Checks each "`FIELD` (default `VALUE`)" that names a field with a default in its CRD.
fn wrong_defaults(page: &str) -> Vec<String> {
    const MARK: &str = "` (default `";
    let page = page.replace('\n', " ");
    let wrong = page.match_indices(MARK).filter_map(|(at, _)| {
        let name = page[..at].rsplit('`').next()?;
        let stated = page[at + MARK.len()..].split('`').next()?;
        let defaults = fields(name).filter_map(|schema| schema.get("default"));
        let defaults: Vec<_> = defaults.map(|it| it.to_string().replace('"', "")).collect();
        (!defaults.is_empty() && !defaults.iter().any(|it| it == stated))
            .then(|| format!("{name} defaults to {defaults:?}, not {stated}"))
    });
    wrong.collect()
}

/// Checks each path in camel case, such as `storage.deleteExpired`, that begins like a field.
fn unknown_fields(page: &str) -> Vec<String> {
    let charts = [
        "charts/rivven-operator/README.md",
        "charts/rivven/README.md",
    ];
    let is_path = |name: &&str| {
        name.contains(char::is_uppercase)
            && name
                .chars()
                .all(|c| c.is_alphanumeric() || ".[]".contains(c))
            && name.split('.').all(|it| it.starts_with(char::is_lowercase))
            && name
                .split_once('.')
                .is_some_and(|(first, _)| fields(first).next().is_some())
    };
    let is_known = |name: &str| {
        fields(name).next().is_some() || charts.iter().any(|it| FILES[*it].contains(name))
    };
    let names = spans(page).filter_map(|span| span.split([':', '=']).next());
    let unknown = names.filter(is_path).filter(|name| !is_known(name));
    unknown.map(str::to_owned).collect()
}

fn unknown_annotations(page: &str) -> Vec<String> {
    let names = spans(page).filter(|span| span.starts_with(names::PREFIX));
    let names = names.filter_map(|span| span.split([':', '=']).next());
    let is_known = |name: &str| {
        let quoted = format!("\"{name}\"");
        files("rs").any(|(path, text)| path.contains("src/") && text.contains(&quoted))
    };
    names
        .filter(|name| !is_known(name))
        .map(str::to_owned)
        .collect()
}

/// Checks the addresses of brokers, such as `rivven-orders:9292`.
fn wrong_addresses(page: &str) -> Vec<String> {
    let words = page.split(|c: char| !c.is_alphanumeric() && !"-.:".contains(c));
    let is_wrong = |word: &&str| {
        let (host, port) = word.split_once(':').unwrap_or_default();
        let is_broker = host.starts_with("rivven-") && !host.starts_with("rivven-connect-");
        let port = port.trim_end_matches('.').parse();
        is_broker && port.is_ok_and(|port| ![names::CLIENT_PORT, names::API_PORT].contains(&port))
    };
    words.filter(is_wrong).map(str::to_owned).collect()
}

fn wrong_statements(page: &str) -> Vec<String> {
    let checks = [
        wrong_defaults,
        unknown_fields,
        unknown_annotations,
        wrong_addresses,
    ];
    checks.iter().flat_map(|check| check(page)).collect()
}

#[test]
fn fields_defaults_annotations_and_addresses_are_those_of_the_code() {
    let wrong: Vec<_> = manual()
        .map(|(path, page)| (path, wrong_statements(page)))
        .filter(|(_, wrong)| !wrong.is_empty())
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_kind_of_wrong_statement_is_detected() {
    for page in [
        "`intervalSeconds`\n(default `61`)",
        "`storage.deleteOld: true`",
        "`rivven.io/confirm-all=true`",
        "bootstrap_servers: [\"rivven-production:9092\"]",
    ] {
        assert_eq!(wrong_statements(page).len(), 1, "{page}");
    }
}

#[test]
fn the_introduction_has_every_kind_and_phase_and_a_recorded_trace() {
    const PAGE: &str = "docs/understand/how-it-works.md";
    let kinds = Kind::ALL.map(|kind| kind.to_string());
    assert_eq!(first_column(PAGE, "Kind"), kinds.into());
    let phases = Phase::ALL.map(|phase| phase.to_string());
    assert_eq!(first_column(PAGE, "Phase"), phases.into());

    let recorded = FILES["fsm/tests/golden/cluster-storage-growth-single.txt"].lines();
    let without_conditions: Vec<_> = recorded.filter(|it| !it.contains("  is  ")).collect();
    let trace = without_conditions.join("\n");
    assert!(FILES[PAGE].contains(&trace), "{PAGE} must show:\n{trace}");
}

#[test]
fn the_page_on_logins_shows_the_sample_that_its_test_applies() {
    let (_comment, sample) = FILES["deploy/samples/logins.yaml"]
        .split_once('\n')
        .unwrap();
    assert!(FILES["docs/run/logins.md"].contains(sample));
}

#[test]
fn both_tables_of_confirmations_have_every_reason_that_the_plugin_confirms() {
    let rules = FILES["crates/plugin/src/confirm/pending.rs"]
        .split("reasons: &[")
        .skip(1);
    let lists = rules.map(|rule| rule.split_once(']').unwrap().0);
    let reasons: Vec<_> = lists.flat_map(|it| it.split("Reason::").skip(1)).collect();
    assert!(!reasons.is_empty());
    for page in ["docs/repair/confirm.md", "docs/reference/annotations.md"] {
        for reason in &reasons {
            let code = format!("`{}`", reason.trim().trim_end_matches(','));
            assert!(FILES[page].contains(&code), "{page} lacks {code}");
        }
    }
}

#[test]
fn the_table_of_ports_is_complete() {
    let declared = [
        ("src/names.rs", "PORT: u16 = "),
        ("src/cluster/render/proxy.rs", "PORT: u16 = "),
        ("src/connect/render/webhook.rs", "DEFAULT_PORT: u16 = "),
        ("src/process/cli.rs", "default_value = \"0.0.0.0:"),
    ];
    let constants = declared
        .iter()
        .flat_map(|(path, before)| FILES[*path].split(before).skip(1))
        .map(|rest| digits(rest).to_owned());
    let defaults = fields("port").filter_map(|schema| Some(schema.get("default")?.to_string()));
    assert_eq!(
        first_column("docs/reference/ports.md", "Port"),
        constants.chain(defaults).collect()
    );
}

#[test]
fn the_manual_the_crd_and_the_status_name_the_same_settings_without_effect() {
    let listed = first_column("docs/run/topics.md", "Without effect");
    let described = FIELDS
        .iter()
        .filter(|(_, schema)| schema["description"].to_string().contains("No effect on"))
        .filter_map(|(path, _)| path.strip_prefix("RivvenTopic.spec."));
    assert_eq!(listed, described.map(str::to_owned).collect());
    let literals = FILES["src/topic/ignored.rs"].split('"');
    // These are reported only until the cluster lets the operator or the proxy enforce them.
    let is_enforced = |text: &str| text.contains("retention") || text.contains("maxMessageBytes");
    let reported = literals.filter(|text| text.starts_with("config.") && !is_enforced(text));
    assert_eq!(listed, reported.map(str::to_owned).collect());
}

#[test]
fn the_readme_quotes_the_measured_figures_and_a_real_guard() {
    let readme = &FILES["README.md"];
    let measured = &FILES["docs/reference/performance.md"];
    let (_, figures) = readme.split_once("## Figures").unwrap();
    let figure = |(title, column): (&str, usize)| {
        let row = measured
            .lines()
            .rfind(|row| row.starts_with(title))
            .unwrap();
        let cell = row.split('|').nth(column).unwrap();
        // A ratio has its baseline in parentheses.
        let mut words = cell.split([' ', '(']).filter(|it| !it.is_empty());
        words.nth(usize::from(cell.ends_with(" s) "))).unwrap()
    };
    for (result, baseline) in [
        (("| default spec |", 2), ("| default spec |", 3)),
        (("| 10639 MB |", 3), ("| 10639 MB |", 5)),
        (("| stream, in order |", 3), ("| stream, in order |", 2)),
        (("| copy |", 3), ("| copy |", 2)),
        (
            ("| the smallest cluster |", 3),
            ("| Requests for its bare objects |", 2),
        ),
        (
            ("| All Ready with the operator, s |", 2),
            ("| All ready as bare objects, s |", 2),
        ),
    ] {
        let cells = format!("| {} | {} ", figure(result), figure(baseline));
        assert!(figures.contains(&cells), "{cells}");
    }

    let guard = &blocks(readme, "rust")[0];
    let compact = |code: &str| code.replace(char::is_whitespace, "");
    let table = compact(&FILES["fsm/src/cluster/plan/rollout/guards.rs"]);
    assert!(table.contains(&compact(guard)));
}
