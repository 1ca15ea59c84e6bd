//! The test programs of the workspace, as its manifests declare them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::campaigns::Campaigns;
use crate::progress::step;
use crate::shell::{Run, program};
use crate::{checkout, paths};

/// The feature that compiles the modules named `long` in programs that `cargo test` runs.
const LONG: &str = "long";

/// What the tests of a program need. That decides their tier.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Needs {
    /// `cargo test` runs it.
    Nothing,
    /// It has `test = false` in its manifest.
    Servers,
    /// The same, in `tests/e2e`.
    Kubernetes,
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) name: String,
    pub(crate) needs: Needs,
    /// The folder of its package.
    pub(crate) package: PathBuf,
    /// The option of cargo that selects it.
    option: String,
    /// The option that adds its long tests, if they need one.
    long_option: Option<String>,
    source: PathBuf,
    /// It is empty until the program is built.
    file: PathBuf,
    /// They are unknown until the program is built.
    campaigns: Option<Campaigns>,
}

pub(crate) fn all() -> Result<Vec<Program>> {
    let metadata = program("cargo").args(["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&metadata.dir(paths::root()).read()?)?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut programs = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let mut folder = PathBuf::from(text(&package["manifest_path"]));
        folder.pop();
        for target in package["targets"].as_array().into_iter().flatten() {
            let (name, kind) = (text(&target["name"]), text(&target["kind"][0]));
            let needs = match (target["test"] == true, kind.as_str()) {
                (true, _) => Needs::Nothing,
                (false, "test") if folder.ends_with("tests/e2e") => Needs::Kubernetes,
                (false, "test") => Needs::Servers,
                (false, _) => continue,
            };
            programs.push(Program {
                option: match kind.as_str() {
                    "lib" => "--lib".to_owned(),
                    _ => format!("--{kind}={name}"),
                },
                long_option: package["features"][LONG]
                    .is_array()
                    .then(|| format!("--features={}/{LONG}", text(&package["name"]))),
                source: text(&target["src_path"]).into(),
                package: folder.clone(),
                file: PathBuf::new(),
                campaigns: None,
                name,
                needs,
            });
        }
    }
    Ok(programs)
}

/// The options of cargo that add the long tests of these programs.
pub(crate) fn long_options(programs: &[Program]) -> impl Iterator<Item = &String> {
    programs.iter().filter_map(|it| it.long_option.as_ref())
}

/// Builds the programs that `is_selected`.
pub(crate) fn build(
    is_selected: impl Fn(&Program) -> bool,
    with_long: bool,
) -> Result<Vec<Program>> {
    let mut programs = all()?;
    programs.retain(is_selected);
    if programs.is_empty() {
        return Ok(programs);
    }
    let mut options: Vec<_> = programs.iter().map(|it| &it.option).collect();
    options.extend(long_options(&programs).filter(|_| with_long));
    options.sort();
    options.dedup();
    let build = checkout::cargo("test").args(["--no-run", "--quiet"]);
    let build = build.arg("--message-format=json-render-diagnostics");
    let mut build = build.args(options).command();
    let output = step("building the tests", || {
        Ok(build.stderr(Stdio::inherit()).output()?)
    })?;
    ensure!(output.status.success(), "the tests could not be built");
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let messages: Vec<Value> = messages.collect::<Result<_, _>>()?;
    for program in &mut programs {
        let message = messages.iter().find(|it| {
            it["profile"]["test"] == true
                && it["target"]["src_path"].as_str() == program.source.to_str()
        });
        let file = message.and_then(|it| it["executable"].as_str());
        program.file = file.context("cargo has built no test program")?.into();
        program.campaigns = Some(Campaigns::of(&program.source)?);
    }
    Ok(programs)
}

impl Program {
    pub(crate) fn is_in(&self, folder: &str) -> bool {
        self.package == paths::root().join(folder)
    }

    /// Returns false if its sources show that it has no test whose name contains `part`. That saves
    /// building every program to find one test.
    pub(crate) fn may_have(&self, part: &str) -> bool {
        let folder = self.source.parent().unwrap_or(&self.package);
        let mut words = part.split(':').filter(|word| !word.is_empty());
        words.all(|word| word == "tests" || declares(folder, word))
    }

    /// Whether the size of this test depends on the depth.
    pub(super) fn is_campaign(&self, test: &str) -> bool {
        self.campaigns.as_ref().is_none_or(|it| it.contains(test))
    }

    /// Returns the names of its tests.
    pub(crate) fn tests(&self) -> Result<Vec<String>> {
        let list = self.run().args(["--list", "--format=terse"]).read()?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }

    /// The command that runs the program as `cargo test` would.
    pub(crate) fn run(&self) -> Run {
        let run = program(&self.file).dir(&self.package);
        run.env("CARGO_MANIFEST_DIR", &self.package)
    }
}

/// Whether the name of a module or a function in this folder contains `word`.
fn declares(folder: &Path, word: &str) -> bool {
    let is_declaration = |line: &str| {
        let mut names = ["fn ", "mod "]
            .into_iter()
            .filter_map(|it| line.split_once(it));
        names.any(|(_, rest)| rest.split('(').next().is_some_and(|it| it.contains(word)))
    };
    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.any(|entry| match fs::read_to_string(entry.path()) {
        Ok(text) => text.contains(word) && text.lines().any(is_declaration),
        Err(_) => declares(&entry.path(), word),
    })
}

/// Whether a test stands in a module of this name.
pub(crate) fn is_in_module(test: &str, module: &str) -> bool {
    test.rsplit("::").skip(1).any(|name| name == module)
}

pub(crate) fn is_long(test: &str) -> bool {
    is_in_module(test, LONG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_is_found_without_building_another_program() {
        let name = "programs::tests::a_test_is_found_without";
        let mut found = all().unwrap();
        found.retain(|program| program.may_have(name));
        assert_eq!(
            found.iter().map(|it| &it.name).collect::<Vec<_>>(),
            ["xtask"]
        );
    }

    #[test]
    fn only_a_whole_module_name_makes_a_test_long() {
        assert!(is_long("long::a") && is_long("scaling::long::benchmark::a"));
        assert!(!is_long("scaling::long") && !is_long("too_long::a"));
    }

    /// Without `-p`, `cargo test` must reach every crate, and `--test NAME` one program.
    #[test]
    fn every_package_is_a_default_member_and_every_program_has_its_own_name() {
        let metadata = program("cargo").args(["metadata", "--no-deps", "--format-version=1"]);
        let metadata = metadata.dir(paths::root()).read().unwrap();
        let metadata: Value = serde_json::from_str(&metadata).unwrap();
        let count = |key: &str| metadata[key].as_array().unwrap().len();
        assert_eq!(
            count("workspace_default_members"),
            count("workspace_members")
        );
        let mut options: Vec<_> = all().unwrap().into_iter().map(|it| it.option).collect();
        options.retain(|option| option != "--lib");
        options.sort();
        assert!(options.is_sorted_by(|a, b| a != b), "{options:?}");
    }
}
