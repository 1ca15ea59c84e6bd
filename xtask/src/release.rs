//! Writes all release artifacts to one folder. The output is reproducible, byte for byte, from the same
//! binaries and the same checkout.

mod archive;
mod assets;
mod contents;
mod destination;
mod image;
mod krew;

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::assets::{Assets, OPERATOR, PLATFORMS, PLUGIN, Platform, VERSION, WORKER};
pub(crate) use self::destination::Destination;
use crate::images::BESIDE_OPERATOR;
use crate::progress::step;
use crate::shell::program;
use crate::{checkout, generate, paths, tools};

/// Writes the release to `out`. Takes the programs from `programs`, or builds them for this machine.
pub(crate) fn run(out: Option<PathBuf>, programs: Option<&Path>, to: &Destination) -> Result<()> {
    let out = empty(out)?;
    generate::manifests_are_current(true)?;
    let built = match programs {
        Some(folder) => built_elsewhere(folder)?,
        None => vec![build()?],
    };
    let mut assets = for_all_machines(&out, to)?;
    for (platform, folder) in built {
        assets.insert(platform.plugin(), plugin(&folder)?);
        if platform.os == "linux" {
            for (name, others) in [(OPERATOR, &BESIDE_OPERATOR[..]), (WORKER, &[])] {
                let image = image::archive(platform.arch, &folder, name, others, to)?;
                assets.insert(
                    format!("{name}-{VERSION}-image-{}.tar", platform.arch),
                    image,
                );
            }
        }
    }
    if let Some(repository) = &to.repository {
        let manifest = krew::manifest(&assets, repository);
        assets.insert("krew-rivven.yaml".to_owned(), manifest.into_bytes());
    } else {
        println!("NOT MADE: the manifest for krew. Pass --repository URL");
    }
    assets.insert("SHA256SUMS".to_owned(), sums(&assets).into_bytes());
    for (name, content) in &assets {
        fs::write(out.join(name), content)?;
        println!("{:>7} KiB  {name}", content.len().div_ceil(1024));
    }
    println!("wrote {}", out.display());
    for platform in PLATFORMS
        .iter()
        .filter(|platform| !assets.contains_key(&platform.plugin()))
    {
        let Platform { os, arch, target } = platform;
        println!(
            "NOT MADE: programs for {os}/{arch}. Build them on such a machine and pass --programs DIR, with DIR/{target}/"
        );
    }
    Ok(())
}

/// Returns an empty output folder, because everything in it gets published.
fn empty(out: Option<PathBuf>) -> Result<PathBuf> {
    let ours = paths::root().join("target/release-assets");
    if out.is_none() && ours.exists() {
        fs::remove_dir_all(&ours)?;
    }
    let out = out.unwrap_or(ours);
    fs::create_dir_all(&out)?;
    if fs::read_dir(&out)?.next().is_some() {
        bail!(
            "{} is not empty: name a new folder, or empty it",
            out.display()
        );
    }
    Ok(out)
}

/// The assets that are the same for every platform.
fn for_all_machines(out: &Path, to: &Destination) -> Result<Assets> {
    let manifests = fs::read_to_string(paths::root().join(generate::MANIFESTS))?;
    let mut assets = Assets::from([
        ("rivven-crds.yaml".to_owned(), crds()?.into_bytes()),
        (
            "rivven-operator.yaml".to_owned(),
            to.rename(&manifests).into_bytes(),
        ),
    ]);
    for name in [OPERATOR, "rivven"] {
        assets.insert(format!("{name}-{VERSION}.tgz"), chart(name, out, to)?);
    }
    let metadata = contents::metadata()?;
    for name in programs() {
        assets.insert(
            format!("{name}-{VERSION}.cdx.json"),
            contents::of(name, &metadata)?,
        );
    }
    Ok(assets)
}

fn programs() -> impl Iterator<Item = &'static str> {
    [OPERATOR, PLUGIN].into_iter().chain(BESIDE_OPERATOR)
}

fn crds() -> Result<String> {
    let folder = fs::read_dir(paths::root().join("deploy/crds"))?;
    let mut files: Vec<_> = folder
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_>>()?;
    files.sort();
    files.iter().try_fold(String::new(), |crds, file| {
        Ok(crds + "---\n" + &fs::read_to_string(file)?)
    })
}

fn built_elsewhere(folder: &Path) -> Result<Vec<(&'static Platform, PathBuf)>> {
    let folders = PLATFORMS
        .iter()
        .map(|platform| (platform, folder.join(platform.target)));
    let built: Vec<_> = folders.filter(|(_, folder)| folder.exists()).collect();
    if built.is_empty() {
        bail!(
            "{} has no folder of a target, such as {}",
            folder.display(),
            PLATFORMS[0].target
        );
    }
    Ok(built)
}

/// Builds the programs for this machine.
fn build() -> Result<(&'static Platform, PathBuf)> {
    let host = program("rustc")
        .args(["--print", "host-tuple"])
        .dir(paths::root())
        .read()?;
    let platform = PLATFORMS
        .iter()
        .find(|platform| platform.target == host.trim());
    let platform = platform.with_context(|| format!("nothing is released for {}", host.trim()))?;
    step(
        "building the programs as they are released, which takes minutes",
        || {
            let build = program("cargo").args([
                "build",
                "--release",
                "--quiet",
                "--locked",
                "--target",
                platform.target,
            ]);
            let build = build.args(programs().flat_map(|name| ["--package", name]));
            build
                .env("RUSTFLAGS", checkout::STATIC)
                .dir(paths::root())
                .show()
        },
    )?;
    let folder = paths::root()
        .join("target")
        .join(platform.target)
        .join("release");
    if program(folder.join(OPERATOR)).arg("crd").read()? != crds()? {
        bail!("stale: deploy/crds\nrun `cargo xtask generate` and commit what it writes");
    }
    Ok((platform, folder))
}

/// Packages a chart with Helm, removes timestamps, and sets the release's registry in the chart's values.
fn chart(name: &str, out: &Path, to: &Destination) -> Result<Vec<u8>> {
    let chart = paths::root().join("charts").join(name);
    program(tools::helm()?)
        .arg("package")
        .arg(&chart)
        .arg("--destination")
        .arg(out)
        .quiet()?;
    let packed = read(&out.join(format!("{name}-{VERSION}.tgz")));
    let packed = packed.with_context(|| format!("the chart {name} must have version {VERSION}"))?;
    let mut files = archive::unpack(&packed)?;
    for (path, _, content) in &mut files {
        if *path == format!("{name}/values.yaml") {
            *content = to.rename(str::from_utf8(content)?).into_bytes();
        }
    }
    archive::gzip(&archive::tar(&files)?)
}

fn plugin(folder: &Path) -> Result<Vec<u8>> {
    let (program, licence) = (
        read(&folder.join(PLUGIN))?,
        read(&paths::root().join("LICENSE"))?,
    );
    archive::gzip(&archive::tar(&[
        (PLUGIN.to_owned(), 0o755, program),
        ("LICENSE".to_owned(), 0o644, licence),
    ])?)
}

fn read(file: &Path) -> Result<Vec<u8>> {
    fs::read(file).with_context(|| file.display().to_string())
}

/// The checksums, in the format of `sha256sum --check`.
fn sums(assets: &Assets) -> String {
    assets
        .iter()
        .fold(String::new(), |mut sums, (name, content)| {
            let _ = writeln!(sums, "{}  {name}", archive::sha256(content));
            sums
        })
}
