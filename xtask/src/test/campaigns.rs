//! Finds the short tests whose size depends on the depth. A long suite runs those again, and no other short test,
//! because CI has run the others on the same commit.
//!
//! Only a run could tell exactly, so this reads the sources. In doubt a test counts as a campaign.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::paths;

/// The crate with the module `depth`, and with the helpers that all test programs share.
const SUPPORT: &str = "rivven_test_support";

/// The path of a module that has its own file, such as `["crate", "mysql", "copies"]`.
type Module = Vec<String>;

/// The modules of one test program.
#[derive(Clone, Debug)]
pub(super) struct Campaigns {
    texts: BTreeMap<Module, String>,
    /// The modules that use `depth`, directly or through other modules.
    with_depth: BTreeSet<Module>,
}

impl Campaigns {
    /// Reads the program whose first source file is `root`.
    pub(super) fn of(root: &Path) -> Result<Self> {
        let mut texts = read(root.parent().unwrap_or(root), &segments("crate"))?;
        let support = paths::root().join("testkit/support/src");
        texts.extend(read(&support, &segments(SUPPORT))?);
        // What a module includes by `#[path]` is not read, so it may use the depth.
        let includers = texts.iter().filter(|(_, text)| text.contains("#[path"));
        let mut with_depth: BTreeSet<_> = includers.map(|(module, _)| module.clone()).collect();
        with_depth.insert(segments(&format!("{SUPPORT}::depth")));

        let mut this = Self { texts, with_depth };
        let uses = this.texts.keys().map(|it| (it.clone(), this.used_by(it)));
        let uses: Vec<_> = uses.collect();
        while let Some((module, _)) = uses.iter().find(|(module, used)| {
            !this.with_depth.contains(module) && !used.is_disjoint(&this.with_depth)
        }) {
            this.with_depth.insert(module.clone());
        }
        Ok(this)
    }

    pub(super) fn contains(&self, test: &str) -> bool {
        let module = self.enclosing(&[segments("crate"), segments(test)].concat());
        module.is_none_or(|it| self.with_depth.contains(&it))
    }

    /// The module whose file has this item.
    fn enclosing(&self, item: &[String]) -> Option<Module> {
        let mut prefixes = (1..=item.len()).rev().map(|length| &item[..length]);
        let module = prefixes.find(|prefix| self.texts.contains_key(*prefix));
        module.map(<[String]>::to_vec)
    }

    fn used_by(&self, module: &Module) -> BTreeSet<Module> {
        let mut items = Vec::new();
        for path in mentioned_paths(&self.texts[module]) {
            let ups = path.iter().take_while(|it| *it == "super").count();
            match path[0].as_str() {
                "crate" => items.push([&module[..1], &path[1..]].concat()),
                "self" => items.push([module, &path[1..]].concat()),
                SUPPORT => items.push(path),
                // In an inline module, a `super` leads only to the top of the same file.
                _ => items.extend(
                    (0..=ups.min(module.len() - 1))
                        .map(|up| [&module[..module.len() - up], &path[ups..]].concat()),
                ),
            }
        }
        items.iter().filter_map(|it| self.enclosing(it)).collect()
    }
}

fn segments(path: &str) -> Vec<String> {
    path.split("::").map(str::to_owned).collect()
}

/// Returns each path with `::` in a source file. `a::{b, c}` gives `a::b` and `a::c`.
fn mentioned_paths(text: &str) -> Vec<Vec<String>> {
    let ends_path = |it: char| !it.is_alphanumeric() && !"_:".contains(it);
    let plain = text.split(ends_path).filter(|it| it.contains("::"));
    let mut paths: Vec<_> = plain.map(segments).collect();
    for (at, opening) in text.match_indices("::{") {
        let prefix = text[..at].rsplit(ends_path).next().unwrap_or_default();
        let group = text[at + opening.len()..].split('}').next();
        let members = group.unwrap_or_default().split(ends_path);
        paths.extend(members.map(|member| segments(&format!("{prefix}::{member}"))));
    }
    paths
}

fn read(folder: &Path, parent: &Module) -> Result<BTreeMap<Module, String>> {
    let mut texts = BTreeMap::<Module, String>::new();
    for entry in fs::read_dir(folder)? {
        let file = entry?.path();
        let name = file.file_stem().unwrap_or_default().to_string_lossy();
        let mut module = parent.clone();
        if !["main", "lib", "mod"].contains(&&*name) {
            module.push(name.into_owned());
        }
        if file.is_dir() {
            texts.extend(read(&file, &module)?);
        } else if file.extension().is_some_and(|it| it == "rs") {
            // A package can have both `main.rs` and `lib.rs`.
            *texts.entry(module).or_default() += &fs::read_to_string(&file)?;
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_is_a_campaign_if_it_can_reach_the_depth() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("nested")).unwrap();
        // `|` stands for `::`, or the test of imports would take these paths for our own.
        for (file, text) in [
            ("main.rs", "mod fixed;"),
            (
                "fixed.rs",
                "use crate|plain|helper; use other|direct|cases;",
            ),
            ("plain.rs", "use rivven_test_support|wait|until;"),
            ("direct.rs", "use rivven_test_support|{bounds, depth};"),
            ("through_helper.rs", "use crate|direct|cases;"),
            ("through_support.rs", "use rivven_test_support|seed|sample;"),
            ("includer.rs", "#[path = \"../elsewhere.rs\"] mod included;"),
            ("nested/mod.rs", "use crate|direct|cases;"),
            ("nested/inherits.rs", "use super|*;"),
            ("nested/sibling.rs", "super|inherits|helper()"),
            ("nested/independent.rs", "use crate|plain|helper;"),
        ] {
            fs::write(folder.path().join(file), text.replace('|', "::")).unwrap();
        }
        let campaigns = Campaigns::of(&folder.path().join("main.rs")).unwrap();
        for test in [
            "direct::inline::a",
            "through_helper::a",
            "through_support::a",
            "nested::a",
            "nested::inherits::a",
            "nested::sibling::a",
            "includer::included::a",
        ] {
            assert!(campaigns.contains(test), "{test}");
        }
        for test in ["a", "fixed::a", "nested::independent::a"] {
            assert!(!campaigns.contains(test), "{test}");
        }
    }
}
