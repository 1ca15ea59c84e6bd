//! Checks the written assets by unpacking and using them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::archive::{self, File};
use super::assets::{CRDS, IMAGES, OPERATOR, Platform, VERSION};
use super::destination::Destination;
use crate::shell::program;
use crate::{checkout, generate, linking, tools};

/// The section in which `cargo auditable` stores the list of crates.
const CRATE_LIST: &str = ".dep-v0";
/// A dynamically linked program names its loader within this many bytes.
const HEADERS: usize = 4096;

/// Checks that both charts render, and name the released image.
pub(super) fn charts(out: &Path, to: &Destination) -> Result<()> {
    let image = format!("{}:{VERSION}", to.image(OPERATOR));
    for name in [OPERATOR, "rivven"] {
        let rendered = program(tools::helm()?)
            .args(["template", "--kube-version", generate::OLDEST])
            .arg(out.join(format!("{name}-{VERSION}.tgz")))
            .read()?;
        ensure!(rendered.contains(&image), "the chart {name} lacks {image}");
    }
    println!("checked the charts");
    Ok(())
}

/// Checks the programs in the archives of a platform, and runs them if it is this machine's.
pub(super) fn programs(out: &Path, platform: &Platform, scratch: &Path) -> Result<()> {
    let mut files = archive::unpack(&fs::read(out.join(platform.plugin()))?)?;
    if platform.os == "linux" {
        for (name, _) in IMAGES {
            files.extend(layer(&out.join(platform.image(name)))?);
        }
    }
    files.retain(|(name, ..)| checkout::shipped().any(|it| it == name));
    let target = platform.target;
    let can_run = target == checkout::host()?;
    for (name, _, content) in &files {
        ensure!(
            contains(content, CRATE_LIST),
            "{name} for {target} has no list of its crates: build it with `cargo auditable build`"
        );
        ensure!(
            !contains(&content[..content.len().min(HEADERS)], "/ld-linux"),
            "{name} for {target} is not static: build it with RUSTFLAGS='{}'",
            linking::STATIC
        );
        if can_run {
            let file = scratch.join(name);
            fs::write(&file, content)?;
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
            run(&file, out).with_context(|| format!("{name} for {target}"))?;
        }
    }
    let verb = if can_run { "ran" } else { "checked" };
    println!("{verb} the programs for {target}");
    Ok(())
}

fn run(file: &Path, out: &Path) -> Result<()> {
    let version = program(file).arg("--version").read()?;
    ensure!(
        version.split_whitespace().any(|word| word == VERSION),
        "it is not version {VERSION}, but {version}"
    );
    if file.ends_with(OPERATOR) {
        ensure!(
            program(file).arg("crd").read()? == fs::read_to_string(out.join(CRDS))?,
            "its CRDs differ from deploy/crds: run `cargo xtask generate`, and build it again"
        );
    }
    Ok(())
}

/// Returns the files of an image's only layer.
fn layer(image: &Path) -> Result<Vec<File>> {
    let files = archive::untar(fs::File::open(image)?)?;
    let read = |wanted: &str| {
        let file = files.iter().find(|(name, ..)| name == wanted);
        file.map(|(.., content)| content)
            .with_context(|| format!("{} lacks {wanted}", image.display()))
    };
    let manifest: Value = serde_json::from_slice(read("manifest.json")?)?;
    let name = manifest[0]["Layers"][0].as_str().context("no layer")?;
    archive::unpack(read(name)?)
}

/// Searches from the end, where an ELF file has the names of its sections.
fn contains(content: &[u8], text: &str) -> bool {
    let mut windows = content.windows(text.len()).rev();
    windows.any(|window| window == text.as_bytes())
}
