//! Checks that the files of no crate have an import cycle, and that the folders of the large ones form layers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The modules of a folder from the bottom up. Modules of one layer do not import each other.
type Layers = &'static [&'static [&'static str]];

const OPERATOR: Layers = &[
    &["annotations"],
    &["errors", "names"],
    &["broker"],
    &["api", "memory"],
    &["process"],
    &["k8s"],
    &["observer"],
    &["reconcile"],
    &["shared"],
    &[
        "access",
        "backup",
        "cluster",
        "connect",
        "lag",
        "restore",
        "retention",
        "topic",
        "user",
    ],
    &["controllers", "offline"],
];

const BROKER: Layers = &[
    &["capabilities", "expiry", "remembered", "text", "token"],
    &["error", "topic_config"],
    &["tls"],
    &["wire"],
    &["requests"],
    &["calls"],
    &["http"],
    &["cache"],
    &["operations"],
];

const FSM: Layers = &[
    &["text"],
    &["phase", "recovery", "schedule"],
    &["status", "window"],
    &["reconcile"],
    &["access", "certificate"],
    &["facts"],
    &["change"],
    &["retention"],
    &["backup", "cluster", "connect", "restore", "topic", "user"],
];

const FSM_CLUSTER: Layers = &[
    &["observation", "permissions", "retry"],
    &["step"],
    &[
        "admission",
        "deleted_claims",
        "restoring",
        "successor",
        "summary",
    ],
    &["plan"],
    &["budget", "report"],
    &["intent"],
    &["forecast"],
    &["decide"],
];

const BACKUP: Layers = &[
    &["failure", "format", "progress", "store"],
    &["archive", "broker"],
    &["state"],
    &["maintain", "restore"],
    &["save"],
    &["cli"],
];

/// The path of a module. The crate root has an empty path.
type Module = Vec<String>;
type Imports = BTreeMap<Module, BTreeSet<Module>>;

fn read_modules(folder: &Path, parent: &[String], sources: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let (path, mut module) = (entry.unwrap().path(), parent.to_vec());
        match path.file_stem().unwrap().to_str().unwrap() {
            "main" if folder.join("lib.rs").exists() => continue,
            "mod" | "lib" | "main" => {}
            name => module.push(name.to_owned()),
        }
        if path.is_dir() {
            read_modules(&path, &module, sources);
        } else {
            let source = fs::read_to_string(path).unwrap();
            // A file from another crate is a module of its own, and imports nothing from this one.
            for included in source.split("\n#[path = \"").skip(1) {
                let file = Path::new(included.split('"').next().unwrap());
                let name = file.file_stem().unwrap().to_str().unwrap().to_owned();
                sources
                    .entry([module.clone(), vec![name]].concat())
                    .or_default();
            }
            sources.insert(module, source);
        }
    }
}

/// Returns the paths outside of comments and tests. `a::{b, c}` yields `a::b` and `a::c`.
fn paths(source: &str) -> Vec<String> {
    let code = source.split("mod tests {").next().unwrap();
    // A path in a visibility modifier is not an import.
    let code = code.replace("pub(in crate::broker)", "");
    let lines = code.lines().map(|line| line.split("//").next().unwrap());
    let (mut paths, mut prefixes, mut word) = (Vec::new(), vec![String::new()], String::new());
    for c in lines.flat_map(|line| line.chars().chain([' '])) {
        if c.is_alphanumeric() || c == '_' || c == ':' {
            word.push(c);
            continue;
        }
        let path = format!("{}{word}", prefixes.last().unwrap());
        if c == '{' && word.ends_with("::") {
            prefixes.push(path);
        } else if !word.is_empty() && path.contains("::") {
            paths.push(path);
        }
        if c == '}' && prefixes.len() > 1 {
            prefixes.pop();
        }
        word.clear();
    }
    paths
}

fn imports(sources: &BTreeMap<Module, String>) -> Imports {
    let resolve = |module: &Module, path: &str| {
        let mut at = module.clone();
        for part in path.split("::") {
            match part {
                "crate" => at.clear(),
                "super" => drop(at.pop()),
                "self" => {}
                name => at.push(name.to_owned()),
            }
        }
        while !sources.contains_key(&at) && at.pop().is_some() {}
        at
    };
    let of = |(module, source): (&Module, &String)| {
        let targets = paths(source).into_iter().map(|path| resolve(module, &path));
        (module.clone(), targets.filter(|to| to != module).collect())
    };
    sources.iter().map(of).collect()
}

fn imports_in(folder: &str) -> Imports {
    let mut sources = BTreeMap::new();
    read_modules(Path::new(folder), &[], &mut sources);
    let imports = imports(&sources);
    assert!(
        imports.len() == 1 || imports.values().any(|targets| !targets.is_empty()),
        "{folder}"
    );
    imports
}

/// Returns the modules that import themselves through others.
fn in_cycles(imports: &Imports) -> Vec<String> {
    let is_in_cycle = |start: &&Module| {
        let (mut reached, mut next) = (BTreeSet::new(), vec![*start]);
        while let Some(module) = next.pop() {
            next.extend(imports[module].iter().filter(|to| reached.insert(*to)));
        }
        reached.contains(start)
    };
    let modules = imports.keys().filter(is_in_cycle);
    modules.map(|module| module.join("::")).collect()
}

#[test]
fn no_files_import_each_other() {
    let crates = fs::read_dir("crates")
        .unwrap()
        .map(|it| format!("{}/src", it.unwrap().path().display()));
    for folder in crates.chain(["src", "fsm/src", "xtask/src"].map(str::to_owned)) {
        let cycles = in_cycles(&imports_in(&folder));
        assert!(
            cycles.is_empty(),
            "{folder}: {cycles:?} import each other: move what they share to a module of its own"
        );
    }
}

#[test]
fn no_commands_of_the_plugin_import_each_other() {
    let command = |module: &Module| module.iter().take(1).cloned().collect::<Module>();
    let mut commands = Imports::new();
    for (module, targets) in imports_in("crates/plugin/src") {
        let from = command(&module);
        let others = targets.iter().map(command).filter(|to| *to != from);
        commands.entry(from.clone()).or_default().extend(others);
    }
    assert_eq!(in_cycles(&commands), [""; 0]);
}

/// Checks the imports among the children of the module `parent`.
fn assert_layers(imports: &Imports, parent: &[String], layers: Layers) {
    let child = |module: &Module| Some(module.strip_prefix(parent)?.first().cloned());
    let layer = |child: &Option<String>| match child {
        // The parent re-exports from its children.
        None => layers.len(),
        Some(name) => layers
            .iter()
            .position(|layer| layer.contains(&name.as_str()))
            .unwrap_or_else(|| panic!("add {name} to the layers {layers:?}")),
    };
    for (module, targets) in imports {
        for target in targets {
            if let (Some(from), Some(to)) = (child(module), child(target)) {
                assert!(
                    from == to || layer(&to) < layer(&from),
                    "{module:?} imports {target:?}, which is not in a lower layer"
                );
            }
        }
    }
}

#[test]
fn folders_import_only_from_lower_layers() {
    let operator = imports_in("src");
    assert_layers(&operator, &[], OPERATOR);
    assert_layers(&operator, &["broker".to_owned()], BROKER);
    let fsm = imports_in("fsm/src");
    assert_layers(&fsm, &[], FSM);
    assert_layers(&fsm, &["cluster".to_owned()], FSM_CLUSTER);
    assert_layers(&imports_in("crates/backup/src"), &[], BACKUP);
}

#[test]
fn observing_only_reads_and_resolving_and_rendering_have_no_client() {
    const CLIENTS: &[&str] = &[
        "Observer", "Reader", "Brokers", "Executor", "Client", "Api", "async", "await",
    ];
    const CHOOSING: &[&str] = &[
        "resolve", "checks", "choose", "Choice", "dry_run", "Executor",
    ];
    let mut sources = BTreeMap::new();
    read_modules(Path::new("src"), &[], &mut sources);
    let mut checked = 0;
    for (module, source) in sources {
        let forbidden = match &module.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [_, "resolve" | "render", ..] => CLIENTS,
            ["cluster", "observe", ..] => CHOOSING,
            _ => continue,
        };
        let code = source.split("mod tests {").next().unwrap();
        // Comments and texts may have any word.
        let code = code
            .lines()
            .map(|line| line.split(['"', '/']).next().unwrap());
        let mut words =
            code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
        assert_eq!(words.find(|it| forbidden.contains(it)), None, "{module:?}");
        checked += 1;
    }
    assert!(checked > 40, "{checked}");
}

#[test]
fn annotations_are_reached_only_through_their_declarations() {
    let mut sources = BTreeMap::new();
    read_modules(Path::new("src"), &[], &mut sources);
    let table = sources.remove(&["annotations".to_owned()][..]).unwrap();
    let declared = table.lines().filter(|it| it.contains(" = \"rivven.io/"));
    let forbidden: Vec<_> = declared
        .map(|it| {
            (
                format!("names::{}", it.trim().split(':').next().unwrap()),
                format!("\"{}\"", it.split('"').nth(1).unwrap()),
            )
        })
        .collect();
    assert!(forbidden.len() > 50);
    for (module, source) in sources {
        let code = source.split("mod tests {").next().unwrap();
        let paths = paths(code);
        for (name, key) in &forbidden {
            assert!(
                !code.contains(key) && !paths.iter().any(|it| it.ends_with(name)),
                "{module:?} has {key}"
            );
        }
    }
}

#[test]
fn an_import_cycle_through_use_groups_and_re_exports_is_detected() {
    let cycles = |c: &str| {
        let sources = [
            ("", ""),
            ("a", "mod b;\npub use b::B;"),
            ("a b", "use crate::{\n d::{self, D},\n c,\n};"),
            ("c", c),
            ("d", ""),
        ];
        let module = |name: &str| name.split_whitespace().map(str::to_owned).collect();
        let sources = sources.map(|(name, source)| (module(name), source.to_owned()));
        in_cycles(&imports(&sources.into()))
    };
    assert_eq!(cycles("fn f() { super::a::B::new() }"), ["a", "a::b", "c"]);
    assert!(cycles("use crate::d::D; // crate::a::B").is_empty());
}
