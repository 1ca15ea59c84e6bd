//! Builds the manual as a site. mdBook gets a rewritten copy of the pages, so that those in the repository need no
//! markup for it. All links of the site are relative, so it works at any address, and from a folder.

mod book;
mod entries;
pub(crate) mod files;
mod markdown;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use self::files::{read, write};
use crate::progress::step;
use crate::shell::program;
use crate::{paths, tools};

const SETTINGS: &str = "xtask/site";
const MERMAID: &str = "mermaid.min.js";

pub(crate) fn run(check: bool) -> Result<()> {
    let site = build()?;
    println!("wrote {}", site.join("index.html").display());
    if check {
        let modules = tools::for_site_check()?;
        check_types(&modules)?;
        program("node")
            .arg(paths::root().join(SETTINGS).join("check.js"))
            .arg(site)
            .env("NODE_PATH", modules)
            .dir(paths::root())
            .show()?;
    }
    Ok(())
}

fn check_types(modules: &Path) -> Result<()> {
    program(modules.join(".bin/tsc"))
        .args(["--checkJs", "--noEmit", "--strict", "--skipLibCheck"])
        .args(["--target", "es2023", "--module", "node16"])
        .arg("--baseUrl")
        .arg(modules)
        .arg("--typeRoots")
        .arg(modules.join("@types"))
        .args(["check.js", "site.js", "globals.d.ts"])
        .dir(paths::root().join(SETTINGS))
        .show()
}

/// Builds the site, and returns its folder.
pub(crate) fn build() -> Result<PathBuf> {
    let (root, mdbook, mermaid) = (paths::root(), tools::mdbook()?, tools::mdbook_mermaid()?);
    let (copy, site) = (root.join("target/site-source"), root.join("target/site"));
    step("building the manual", || {
        if copy.exists() {
            fs::remove_dir_all(&copy)?;
        }
        write(&copy.join("src"), &book::collect(&root)?)?;

        // Only its copy of Mermaid is used. Its settings would load those megabytes on pages without a diagram too.
        fs::write(copy.join("book.toml"), "")?;
        program(mermaid).arg("install").arg(&copy).quiet()?;
        fs::rename(copy.join(MERMAID), copy.join("src").join(MERMAID))?;

        write(&copy, &read(&root.join(SETTINGS))?)?;
        let title = concat!("Rivven operator ", env!("CARGO_PKG_VERSION"));
        let build = program(mdbook).arg("build").arg(&copy);
        let build = build.arg("--dest-dir").arg(&site);
        let printed = build.env("MDBOOK_BOOK__TITLE", title).followed()?;
        // mdBook only warns about text such as `<name>`, which then is missing from the page.
        ensure!(!printed.contains("HTML tag"), "{printed}");

        for page in entries::PAGES {
            let file = site.join(page).with_extension("html");
            let html = entries::without_headings(&fs::read_to_string(&file)?);
            fs::write(file, html)?;
        }
        Ok(())
    })?;
    Ok(site)
}
