//! A module imports only from modules below it, so the crate can be read from the bottom up.

use std::fs;
use std::path::Path;

/// The modules from the lowest layer up. A folder ranks above its files. If none of a folder's files is
/// listed, they may import each other in any order.
const FLOORS: &[&str] = &[
    "phase",
    "status/conditions",
    "status/reasons",
    "status/confirmation",
    "status/finding",
    "status/message",
    "status/compose",
    "status",
    "status/subset",
    "reason",
    "guard",
    "decision",
    "reconcile/guard",
    "reconcile/steps",
    "reconcile/intent",
    "reconcile/decision",
    "reconcile",
    "access",
    "certificate",
    "pattern",
    "schedule",
    "window",
    // What several kinds share.
    "facts/checkpoint",
    "facts/cluster",
    "facts/placement",
    "facts/presence",
    "facts/volume",
    "facts/pod",
    "facts/pod_fault",
    "facts/attempts",
    "facts/jobs",
    "facts/restart",
    "facts/archive_job",
    "facts",
    "input",
    "retention/aged",
    "retention/kept",
    "retention/permission",
    "retention/count",
    "retention/undelivered",
    "retention/holds",
    "retention/tail",
    "retention/sizes",
    "retention/enforcement",
    "retention/shortened",
    "retention/memory",
    "retention/schedule",
    "retention/samples",
    "retention",
    // The observed state of a cluster.
    "cluster/facts/spec",
    "cluster/facts/objects",
    "cluster/facts/partitions",
    "cluster/facts/broker",
    "cluster/facts/restore",
    "cluster/facts/canary",
    "cluster/facts/node",
    "cluster/facts/rebuild",
    "cluster/facts/disk",
    "cluster/facts/operations",
    "cluster/facts/observation",
    "cluster/facts/members",
    "cluster/facts/diagnosis",
    "cluster/facts",
    // The possible steps, and the choice of the spec to apply.
    "cluster/step",
    "cluster/effects",
    "cluster/retry",
    "cluster/admission",
    "cluster/restoring",
    "cluster/rollback",
    "cluster/summary",
    "cluster/image_check",
    "cluster/pod_check",
    "cluster/optional_containers",
    "cluster/deleted_claims",
    // The next steps of each kind of change.
    "cluster/plan/answer",
    "cluster/plan/restore",
    "cluster/plan/objects",
    "cluster/version_check",
    "cluster/plan/formation",
    "cluster/plan/resize",
    "cluster/plan/storage/claims",
    "cluster/plan/storage/auto_expand",
    "cluster/plan/storage/deadlines",
    "cluster/plan/storage/online",
    "cluster/plan/storage/recovery",
    "cluster/plan/storage/situation",
    "cluster/plan/storage/correction",
    "cluster/plan/storage",
    "cluster/plan/canary",
    "cluster/plan/rebuild",
    "cluster/plan/lost_node",
    "cluster/plan/rollout/order",
    "cluster/plan/rollout/guards",
    "cluster/plan/rollout/handover",
    "cluster/plan/rollout/halt",
    "cluster/plan/rollout",
    "cluster/plan/scaling/writes",
    "cluster/plan/scaling/guards",
    "cluster/plan/scaling/leftovers",
    "cluster/plan/scaling/members",
    "cluster/plan/scaling/replicas",
    "cluster/plan/scaling/scale_out",
    "cluster/plan/scaling/scale_in",
    "cluster/plan/scaling",
    "cluster/plan/deletion",
    "cluster/plan",
    // The precedence between changes, and the reported status.
    "cluster/decide/parts",
    "cluster/decide/availability",
    "cluster/decide/phases",
    "cluster/decide/fullness",
    "cluster/decide/refusals",
    "cluster/decide/conditions",
    "cluster/decide/losses",
    "cluster/decide/outages",
    "cluster/decide/sidecars",
    "cluster/decide/spec",
    "cluster/decide/operations",
    "cluster/decide/forecast",
    "cluster/decide/limits",
    "cluster/decide/findings",
    "cluster/decide",
    "cluster",
    // The choice of what runs, for clusters and connects.
    "change/generation",
    "change/revision",
    "change/access",
    "change/history",
    "change/inputs",
    "change/workload",
    "change/containers",
    "change/rollback",
    "change/check",
    "change/trial",
    "change/choose",
    "change",
    "topic/observation",
    "topic/step",
    "topic/guards",
    "topic/deletion",
    "topic/input",
    "topic/decide",
    "topic",
    "connect/bundled",
    "connect/connector",
    "connect/latest",
    "connect/placement",
    "connect/topics",
    "connect/subscription",
    "connect/stale",
    "connect/observation",
    "connect/state",
    "connect/step",
    "connect/guards",
    "connect/workers",
    "connect/changes",
    "connect/deletion",
    "connect/decide",
    "connect/rollout",
    "connect/reconnect",
    "connect/input",
    "connect",
    "backup/observation",
    "backup/step",
    "backup/guards",
    "backup/losses",
    "backup/missed",
    "backup/overdue",
    "backup/findings",
    "backup/decide",
    "backup",
    "restore/observation",
    "restore/step",
    "restore/guards",
    "restore/input",
    "restore/decide",
    "restore",
    "user/observation",
    "user/decide",
    "user",
    "compat",
    "lib",
];

/// The layer of a module, or of the nearest listed folder that contains it.
fn floor(module: &[&str]) -> Option<usize> {
    (1..=module.len()).rev().find_map(|length| {
        let name = module[..length].join("/");
        FLOORS.iter().position(|floor| *floor == name)
    })
}

/// Resolves a path such as `super::order::NextRestart` relative to `module`.
fn resolve<'a>(module: &'a str, path: &'a str) -> Vec<&'a str> {
    let mut at: Vec<&str> = module.split('/').collect();
    for part in path.split("::").filter(|part| !part.is_empty()) {
        match part {
            "crate" => at.clear(),
            "super" => drop(at.pop()),
            name => at.push(name),
        }
    }
    at
}

/// The imports of a module that do not come from a lower layer.
fn imports_that_point_up(module: &str, source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]").next().unwrap_or_default();
    let lines = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .filter(|line| !line.starts_with("pub use crate::compat::"));
    let paths =
        lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':'));
    let imports = paths.filter(|path| path.starts_with("crate::") || path.starts_with("super::"));
    let own = floor(&resolve(module, ""));
    let points_up =
        |path: &&str| floor(&resolve(module, path)).is_none_or(|target| Some(target) >= own);
    imports.filter(points_up).map(ToOwned::to_owned).collect()
}

/// Every module of the crate, with its source.
pub fn modules() -> Vec<(String, String)> {
    modules_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "")
}

#[allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]
fn modules_in(folder: &Path, name: &str) -> Vec<(String, String)> {
    let mut modules = Vec::new();
    for entry in fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        let file = entry.file_stem().unwrap().to_string_lossy().into_owned();
        let module = if file == "mod" {
            name.to_owned()
        } else {
            format!("{name}/{file}")
        };
        if entry.is_dir() {
            modules.extend(modules_in(&entry, &module));
        } else {
            modules.push((
                module.trim_start_matches('/').to_owned(),
                fs::read_to_string(entry).unwrap(),
            ));
        }
    }
    modules
}

#[test]
fn modules_import_only_from_lower_layers() {
    let modules = modules();
    // `compat` is above everything, and its files have inner modules that this check cannot resolve.
    for (module, source) in modules.iter().filter(|it| !it.0.starts_with("compat")) {
        let folder = format!("{}/", module.split('/').next().unwrap_or_default());
        let is_one_floor = !FLOORS.iter().any(|floor| floor.starts_with(&folder));
        assert!(
            FLOORS.contains(&module.as_str()) || is_one_floor,
            "{module} has no place in FLOORS: put it above everything that it imports"
        );
        let up = imports_that_point_up(module, source);
        assert!(
            up.is_empty(),
            "{module} imports {up:?}, which is not below it: move what both need to a lower module"
        );
    }
    for floor in FLOORS {
        assert!(
            modules.iter().any(|(module, _)| module == floor),
            "{floor} is in FLOORS and does not exist"
        );
    }
    println!("modules: {}", modules.len());
}

#[test]
fn an_import_from_a_higher_layer_is_detected() {
    let found = |module, source: &str| !imports_that_point_up(module, source).is_empty();
    assert!(found(
        "cluster/facts/broker",
        "use crate::cluster::plan::Plan;"
    ));
    assert!(found("cluster/facts/broker", "use super::Observation;"));
    assert!(found(
        "cluster/facts/broker",
        "    let plan = super::super::plan::rollout::plan(observed);"
    ));
    assert!(found(
        "connect/placement",
        "use super::{observation, topics};"
    ));
    assert!(found("reason", "use crate::{phase, guard};"));
    assert!(!found(
        "cluster/plan/rollout",
        "use super::formation;\n// super::scaling"
    ));
    assert!(!found(
        "cluster/plan/rollout/guards",
        "use super::order::NextRestart;"
    ));
    assert!(!found(
        "connect",
        "pub use decide::decide;\n#[cfg(test)]\nuse super::retention;"
    ));
}

#[test]
fn no_kind_imports_another() {
    const KINDS: [&str; 6] = ["backup", "cluster", "connect", "restore", "topic", "user"];
    for (module, source) in modules() {
        if let Some(kind) = module.split('/').next().filter(|it| KINDS.contains(it)) {
            for other in KINDS.into_iter().filter(|other| *other != kind) {
                assert!(
                    !source.contains(&format!("crate::{other}")),
                    "{module} imports from {other}: move what both need to facts/"
                );
            }
        }
    }
}
