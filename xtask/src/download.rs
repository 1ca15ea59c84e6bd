//! Downloads the official programs of Kubernetes and etcd, and checks them against the checksum files beside them.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use sha2::{Digest, Sha256};

use crate::progress::step;
use crate::shell::program;

static DOWNLOADING: Mutex<()> = Mutex::new(());

/// The URLs below which the releases are, and Go's name for the processor.
pub(crate) struct Releases {
    kubernetes: String,
    etcd: String,
    architecture: &'static str,
}

impl Releases {
    pub(crate) fn from_environment() -> Self {
        let url = |variable, official: &str| {
            std::env::var(variable)
                .as_deref()
                .unwrap_or(official)
                .trim_end_matches('/')
                .to_owned()
        };
        Self {
            kubernetes: url("RIVVEN_KUBERNETES_MIRROR", "https://dl.k8s.io/release"),
            etcd: url(
                "RIVVEN_ETCD_MIRROR",
                "https://github.com/etcd-io/etcd/releases/download",
            ),
            architecture: match std::env::consts::ARCH {
                "x86_64" => "amd64",
                "aarch64" => "arm64",
                other => other,
            },
        }
    }

    /// Installs one program of Kubernetes into `bin`.
    pub(crate) fn kubernetes(&self, bin: &Path, version: &str, name: &str) -> Result<()> {
        let url = format!(
            "{}/v{version}/bin/linux/{}",
            self.kubernetes, self.architecture
        );
        install(bin, name, version, |scratch| {
            verified(&url, name, &format!("{name}.sha256"), scratch)
        })
    }

    /// Installs etcd into `bin`.
    pub(crate) fn etcd(&self, bin: &Path, version: &str) -> Result<()> {
        let url = format!("{}/v{version}", self.etcd);
        let release = format!("etcd-v{version}-linux-{}", self.architecture);
        install(bin, "etcd", version, |scratch| {
            let archive = verified(&url, &format!("{release}.tar.gz"), "SHA256SUMS", scratch)?;
            tar::Archive::new(GzDecoder::new(File::open(archive)?)).unpack(scratch)?;
            Ok(scratch.join(&release).join("etcd"))
        })
    }
}

/// Unless `bin` has this version, lets `get` put the program into a scratch folder, and moves it from there.
fn install(
    bin: &Path,
    name: &str,
    version: &str,
    get: impl FnOnce(&Path) -> Result<PathBuf>,
) -> Result<()> {
    let _downloading = DOWNLOADING.lock();
    let stamp = bin.join(format!(".downloaded-{name}"));
    if bin.join(name).exists() && fs::read_to_string(&stamp).is_ok_and(|it| it == version) {
        return Ok(());
    }
    let scratch = bin.join(".download");
    fs::create_dir_all(&scratch)?;
    let installed = step(&format!("downloading {name} {version}"), || {
        let file = get(&scratch)?;
        fs::set_permissions(&file, Permissions::from_mode(0o755))?;
        fs::rename(file, bin.join(name))?;
        Ok(fs::write(stamp, version)?)
    });
    fs::remove_dir_all(scratch)?;
    installed
}

/// Downloads a file whose checksum is in the file `sums`: alone, or before its name.
fn verified(url: &str, name: &str, sums: &str, scratch: &Path) -> Result<PathBuf> {
    let listed = fs::read_to_string(fetch(url, sums, scratch)?)?;
    let expected =
        listed.lines().find_map(
            |line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [sum] => Some(sum),
                [sum, file] if file.trim_start_matches(['*', '.', '/']) == name => Some(sum),
                _ => None,
            },
        );
    let expected = expected.with_context(|| format!("{url}/{sums} has no checksum of {name}"))?;
    let file = fetch(url, name, scratch)?;
    let found = format!("{:x}", Sha256::digest(fs::read(&file)?));
    ensure!(
        found == expected,
        "{url}/{name} does not match its checksum in {sums}"
    );
    Ok(file)
}

/// Uses curl or wget, one of which has installed rustup. They know this machine's proxies and CAs.
fn fetch(url: &str, name: &str, scratch: &Path) -> Result<PathBuf> {
    let client = if program("curl").arg("--version").succeeds() {
        program("curl").args(
            "--fail --location --silent --show-error --connect-timeout 20 --speed-time 60 --output"
                .split(' '),
        )
    } else {
        program("wget").args("--no-verbose --timeout=60 --tries=1 --output-document".split(' '))
    };
    let file = scratch.join(name);
    client
        .arg(&file)
        .arg(format!("{url}/{name}"))
        .env("no_proxy", no_proxy())
        .quiet()?;
    Ok(file)
}

/// The hosts that are reached without a proxy. No proxy could reach a mirror on loopback.
fn no_proxy() -> String {
    let configured = std::env::var("no_proxy").or_else(|_| std::env::var("NO_PROXY"));
    match configured.unwrap_or_default() {
        all if all == "*" => all,
        hosts => format!("127.0.0.1,{hosts}"),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use tempfile::TempDir;

    use super::*;

    const KUBECTL: &str = "v1/bin/linux/arm64/kubectl";

    /// Serves the releases of version 1 on loopback, from the folder that it returns.
    fn mirror() -> (TempDir, Releases) {
        let folder = TempDir::new().unwrap();
        let root = folder.path().to_owned();
        let script = format!(
            r"mkdir -p v1/bin/linux/arm64 etcd-v1-linux-arm64
            printf '#!/bin/sh\necho runs' | tee {KUBECTL} >etcd-v1-linux-arm64/etcd
            tar -czf v1/etcd-v1-linux-arm64.tar.gz etcd-v1-linux-arm64"
        );
        program("sh")
            .args(["-ec", &script])
            .dir(&root)
            .quiet()
            .unwrap();
        let sum = |file| format!("{:x}", Sha256::digest(fs::read(root.join(file)).unwrap()));
        fs::write(root.join(KUBECTL).with_extension("sha256"), sum(KUBECTL)).unwrap();
        let sums = format!(
            "00  etcd-v1-linux-amd64.tar.gz\n{}  etcd-v1-linux-arm64.tar.gz\n",
            sum("v1/etcd-v1-linux-arm64.tar.gz")
        );
        fs::write(root.join("v1/SHA256SUMS"), sums).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head[0].split(' ').nth(1).unwrap();
                // Both official hosts redirect.
                let response = match path
                    .strip_prefix("/files/")
                    .map(|file| fs::read(root.join(file)))
                {
                    None => {
                        format!("HTTP/1.0 302 Found\r\nLocation: /files{path}\r\n\r\n").into_bytes()
                    }
                    Some(Ok(body)) => [b"HTTP/1.0 200 OK\r\n\r\n", &body[..]].concat(),
                    Some(Err(_)) => b"HTTP/1.0 404 Not Found\r\n\r\n".to_vec(),
                };
                stream.write_all(&response).unwrap();
            }
        });
        (
            folder,
            Releases {
                kubernetes: url.clone(),
                etcd: url,
                architecture: "arm64",
            },
        )
    }

    #[test]
    fn programs_are_downloaded_once() {
        let (files, releases) = mirror();
        let bin = TempDir::new().unwrap();
        let install = || {
            releases
                .kubernetes(bin.path(), "1", "kubectl")
                .and(releases.etcd(bin.path(), "1"))
        };
        install().unwrap();
        drop(files);
        install().unwrap();
        for name in ["kubectl", "etcd"] {
            let file = bin.path().join(name);
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o755);
            assert_eq!(program("sh").arg(file).read().unwrap(), "runs\n");
        }
    }

    #[test]
    fn a_damaged_unlisted_or_missing_file_installs_nothing() {
        let (files, releases) = mirror();
        let bin = TempDir::new().unwrap();
        fs::write(files.path().join(KUBECTL), "#!/bin").unwrap();
        fs::write(files.path().join("v1/SHA256SUMS"), "").unwrap();
        for (result, cause) in [
            (
                releases.kubernetes(bin.path(), "1", "kubectl"),
                "does not match",
            ),
            (releases.etcd(bin.path(), "1"), "has no checksum"),
            (releases.etcd(bin.path(), "2"), " 404"),
        ] {
            let error = format!("{:#}", result.unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 0);
    }
}
