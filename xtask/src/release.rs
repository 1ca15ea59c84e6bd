//! Writes all release artifacts to one folder. The output is reproducible, byte for byte, from the same
//! binaries and the same checkout.

mod archive;
mod assets;
mod check;
mod contents;
mod destination;
mod image;
mod krew;
mod schemas;

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::assets::{Assets, CRDS, IMAGES, MANUAL, OPERATOR, PLATFORMS, PLUGIN, Platform, VERSION};
pub(crate) use self::destination::Destination;
use crate::shell::program;
use crate::{checkout, generate, paths, site, tools};

/// Writes the release to `out`, and checks it. Takes the programs from `programs`, or builds them for this machine.
pub(crate) fn run(
    out: Option<PathBuf>,
    programs: Option<&Path>,
    site: Option<PathBuf>,
    to: &Destination,
) -> Result<()> {
    let out = empty(out)?;
    generate::manifests_are_current(true)?;
    let manual = manual(&site.map_or_else(site::build, Ok)?)?;
    let built = match programs {
        Some(folder) => built_elsewhere(folder)?,
        None => vec![build()?],
    };
    let mut assets = for_all_machines(&out, to)?;
    assets.insert(format!("{MANUAL}.tar.gz"), manual);
    let scratch = out.join("scratch");
    fs::create_dir(&scratch)?;
    assets.extend(schemas::of(&crd_files()?, &scratch)?);
    for (platform, folder) in &built {
        assets.insert(platform.plugin(), plugin(folder)?);
        if platform.os == "linux" {
            for (name, others) in IMAGES {
                let image = image::archive(platform.arch, folder, name, others, to)?;
                assets.insert(platform.image(name), image);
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
    check::charts(&out, to)?;
    for (platform, _) in &built {
        check::programs(&out, platform, &scratch)?;
    }
    fs::remove_dir_all(scratch)?;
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
        (CRDS.to_owned(), crds()?.into_bytes()),
        (
            "rivven-operator.yaml".to_owned(),
            to.rename(&manifests).into_bytes(),
        ),
    ]);
    for name in [OPERATOR, "rivven"] {
        assets.insert(format!("{name}-{VERSION}.tgz"), chart(name, out, to)?);
    }
    let metadata = contents::metadata()?;
    for name in checkout::shipped() {
        assets.insert(
            format!("{name}-{VERSION}.cdx.json"),
            contents::of(name, &[], &metadata)?,
        );
    }
    for (name, others) in IMAGES {
        assets.insert(
            format!("{name}-{VERSION}-image.cdx.json"),
            contents::of(name, others, &metadata)?,
        );
    }
    Ok(assets)
}

fn crd_files() -> Result<Vec<PathBuf>> {
    let folder = fs::read_dir(paths::root().join("deploy/crds"))?;
    let mut files: Vec<_> = folder
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_>>()?;
    files.sort();
    Ok(files)
}

fn crds() -> Result<String> {
    crd_files()?.iter().try_fold(String::new(), |crds, file| {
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
    let host = checkout::host()?;
    let platform = PLATFORMS.iter().find(|platform| platform.target == host);
    let platform = platform.with_context(|| format!("nothing is released for {host}"))?;
    Ok((platform, checkout::released()?))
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

fn manual(folder: &Path) -> Result<Vec<u8>> {
    let files = site::files::read(folder)?.into_iter();
    let files = files.map(|(name, content)| (format!("{MANUAL}/{name}"), 0o644, content));
    archive::gzip(&archive::tar(&files.collect::<Vec<_>>())?)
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
