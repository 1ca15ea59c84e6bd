//! Installs what a bare machine lacks: Debian packages, Kubernetes' programs, and the released
//! broker from its published crate. Each is built once, and cached by its inputs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::{Context, Result, bail};
use sha2::{Digest, Sha256};

use crate::background::Background;
use crate::download::Releases;
use crate::kubernetes::{PROGRAMS, Release, minimum_api_server};
use crate::progress::{note, step};
use crate::shell::{Run, program};
use crate::{debian, linking, paths, ready_made};

/// The version of Kubernetes that `tests/cluster/modules/kubernetes` pins.
const KUBERNETES: &str = "1.34.4";
/// The etcd from conda-forge. The download takes the same, because that is the one that is tested.
const ETCD: &str = "3.4.16";

/// The released broker, and the worker of the same release.
pub(crate) const BROKER: &str = "0.0.22";
/// The licence and dependency checker.
const CARGO_DENY: &str = "0.20.2";
const CARGO_MUTANTS: &str = "27.1.0";
/// The Dockerfile and the workflow install the same version.
const CARGO_AUDITABLE: &str = "0.7.7";

/// The Go module of everything that the local Kubernetes runs. In a single module, shared
/// dependencies have one version and are compiled once.
const LOCAL: &str = "kubernetes";

/// One tool of a kind is built at a time. A second thread that needs the same tool waits, and then
/// finds it built.
static GO: Mutex<()> = Mutex::new(());
static RELEASED: Mutex<()> = Mutex::new(());
static PYTHON: Mutex<()> = Mutex::new(());

/// Installs what a Kubernetes without containers needs. That needs no root.
pub(crate) fn control_plane() -> Result<()> {
    kubernetes(&["kube-apiserver", "kube-controller-manager"])
}

/// Installs etcd, kubectl, and at least these servers of Kubernetes.
fn kubernetes(servers: &[&str]) -> Result<()> {
    let bin = paths::bin()?;
    let names = [&PROGRAMS[..], &["kubectl"]].concat();
    let version = Release::Prebuilt.version();
    let packages = ["server", "node", "client"].map(|part| format!("kubernetes-{part}={version}"));
    let ready_made = packages.each_ref().map(String::as_str);
    let download = |releases: Releases| {
        let mut needed = servers.iter().chain(&["kubectl"]);
        needed.try_for_each(|name| releases.kubernetes(&bin, version, name))
    };
    if !prebuilt(
        || ready_made::install(&bin, LOCAL, &ready_made, &names),
        download,
    )? {
        compile_kubernetes(&bin, &names)?;
    }
    Release::selected().compile()?;
    etcd(&bin)
}

/// Installs everything that a local Kubernetes with containers needs.
pub(crate) fn for_cluster() -> Result<()> {
    debian::install(debian::FOR_CLUSTER)?;
    runtime()?;
    kubernetes(&PROGRAMS)?;
    let bin = paths::bin()?;
    if !ready_made::install(&bin, "coredns", &["coredns=1.8.4"], &["coredns"])? {
        go(
            &bin,
            LOCAL,
            "coredns",
            "CoreDNS",
            "-s -w",
            &["./coredns".to_owned()],
        )?;
    }
    helm().map(drop)
}

/// Takes programs from conda-forge, or without micromamba from their official release. Returns `false` if that
/// fails, and the caller must compile them.
fn prebuilt(
    install: impl FnOnce() -> Result<bool>,
    download: impl FnOnce(Releases) -> Result<()>,
) -> Result<bool> {
    // conda-forge has this etcd for no other processor.
    if cfg!(target_arch = "x86_64") {
        let is_installed = install()?;
        if is_installed || ready_made::is_available() {
            return Ok(is_installed);
        }
    }
    let downloaded = download(Releases::from_environment());
    Ok(downloaded
        .inspect_err(|error| note(&format!("    it is built instead: {error:#}")))
        .is_ok())
}

fn compile_kubernetes(bin: &Path, names: &[&str]) -> Result<()> {
    let packages: Vec<String> = names
        .iter()
        .map(|name| format!("k8s.io/kubernetes/cmd/{name}"))
        .collect();
    let version = "k8s.io/component-base/version";
    let flags = format!(
        "-s -w -X {version}.gitVersion=v{KUBERNETES} -X {version}.gitMajor=1 -X {version}.gitMinor=34"
    );
    let what = format!("Kubernetes {KUBERNETES}, about 5 minutes the first time");
    go(bin, LOCAL, LOCAL, &what, &flags, &packages).map(drop)
}

fn etcd(bin: &Path) -> Result<()> {
    let install = || ready_made::install(bin, "etcd", &[&format!("etcd={ETCD}")], &["etcd"]);
    if !prebuilt(install, |releases| releases.etcd(bin, ETCD))? {
        let package = "go.etcd.io/etcd/server/v3".to_owned();
        go(bin, LOCAL, "etcd", "etcd", "-s -w", &[package])?;
    }
    Ok(())
}

/// Builds cert-manager's controllers, and takes its CRDs from its Go module.
pub(crate) fn cert_manager() -> Result<()> {
    const MODULE: &str = "github.com/cert-manager/cert-manager";
    let bin = paths::bin()?;
    let built = go(
        &bin,
        LOCAL,
        "cert-manager",
        "cert-manager",
        "-s -w",
        &["./cert-manager".to_owned()],
    )?;
    let crds = bin.join("cert-manager.yaml");
    if !built && crds.exists() {
        return Ok(());
    }
    let module = paths::root().join("tests/cluster/modules").join(LOCAL);
    let source = program("go")
        .args(["list", "-m", "-f", "{{.Dir}}", MODULE])
        .dir(module)
        .read()?;
    let folder = Path::new(source.trim()).join("deploy/crds");
    let mut text = String::new();
    for entry in fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "yaml")
        {
            text.push_str(&fs::read_to_string(&path)?);
        }
    }
    Ok(fs::write(crds, text)?)
}

/// The controller that enforces network policies.
pub(crate) fn network_policies() -> Result<()> {
    let bin = paths::bin()?;
    let name = "network-policies";
    let what = "a controller of NetworkPolicies";
    go(&bin, LOCAL, name, what, "-s -w", &[format!("./{name}")]).map(drop)
}

/// Compiles the tools that the long suites on Kubernetes need, which takes many minutes the first time.
pub(crate) fn for_long_suites() -> Result<()> {
    cert_manager()?;
    network_policies()?;
    minimum_api_server().map(drop)
}

/// The API server of the oldest Kubernetes that is supported, and etcd.
pub(crate) fn oldest() -> Result<(PathBuf, PathBuf)> {
    let bin = paths::bin()?;

    etcd(&bin)?;
    Ok((bin.join("etcd"), minimum_api_server()?))
}

/// Helm.
pub(crate) fn helm() -> Result<PathBuf> {
    let bin = paths::bin()?;
    if !ready_made::install(&bin, "helm", &["kubernetes-helm=3.19.0"], &["helm"])? {
        let package = "helm.sh/helm/v3/cmd/helm".to_owned();
        go(&bin, LOCAL, "helm", "Helm", "-s -w", &[package])?;
    }
    Ok(bin.join("helm"))
}

/// Helm 4, which applies on the server, and so meets conflicts that Helm 3 does not.
pub(crate) fn helm_4() -> Result<PathBuf> {
    ready_made::server(paths::cache()?.join("helm-4"), &["kubernetes-helm=4.2.0"])
}

/// Python with an S3 server for the tests of backups, readers of Avro and Parquet files, and mypy.
pub(crate) fn python() -> Result<PathBuf> {
    // `moto[server]` would bring what the other clouds' services need, which takes minutes.
    const PACKAGES: [&str; 8] = [
        "mypy==1.18.2",
        "duckdb==2.0.1",
        "pyarrow==27.0.0",
        "polars==2.2.0",
        "moto[s3]==5.1.22",
        "flask==3.1.3",
        "flask-cors==6.0.5",
        "fastavro==1.14.0",
    ];
    debian::install(debian::FOR_PIPELINES)?;
    let _installing = PYTHON.lock();
    let root = paths::cache()?.join("python");
    let (python, stamp) = (root.join("bin/python"), root.join(".installed"));
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == PACKAGES.join(" ")) {
        return Ok(python);
    }
    step(&format!("installing {}", PACKAGES.join(", ")), || {
        program("python3")
            .args(["-m", "venv", "--clear"])
            .arg(&root)
            .quiet()?;
        // The tests import few of the modules, and Python compiles those on first use.
        program(&python)
            .args(["-m", "pip", "install", "--no-compile"])
            .args(PACKAGES)
            .quiet()?;
        Ok(fs::write(stamp, PACKAGES.join(" "))?)
    })?;
    Ok(python)
}

/// Installs Rivven's published Python client, whose only wheel is for Python 3.12.
pub(crate) fn python_client() -> Result<()> {
    let root = ready_made::server(
        paths::cache()?.join("python-client"),
        &["python=3.12", "pip"],
    )?;
    program(root.join("bin/python"))
        .args(["-m", "pip", "install", "--quiet", "--only-binary=:all:"])
        .arg(format!("rivven=={BROKER}"))
        .quiet()
}

/// Installs the programs that `tests/cluster/lake.sh` runs.
pub(crate) fn for_pipelines() -> Result<()> {
    minio()?;
    python().map(drop)
}

/// Prometheus and the program that tests its rules.
pub(crate) fn prometheus() -> Result<PathBuf> {
    // Since Debian 13, promtool is a package of its own.
    Ok(debian::unpacked("prometheus", &["prometheus", "promtool|prometheus"])?.join("usr/bin"))
}

pub(crate) fn shellcheck() -> Result<PathBuf> {
    Ok(debian::unpacked("shellcheck", &["shellcheck"])?.join("usr/bin/shellcheck"))
}

/// The load balancer in the test of its recipe, with the libraries that it needs on Debian 12 or 13.
pub(crate) fn haproxy() -> Result<PathBuf> {
    debian::unpacked(
        "haproxy",
        &[
            "haproxy",
            "libjemalloc2",
            "liblua5.3-0",
            "liblua5.4-0",
            "libopentracing-c-wrapper0t64|libopentracing-c-wrapper0",
            "libopentracing1",
        ],
    )
}

/// MariaDB, for the tests of the worker.
pub(crate) fn mariadb() -> Result<PathBuf> {
    debian::unpacked(
        "mariadb",
        &[
            "mariadb-server-core",
            "liburing2",
            "libaio1t64|libaio1",
            "libnuma1",
        ],
    )
}

/// The MariaDB of Debian 13, whose log differs from that of version 10, with its own C library.
pub(crate) fn newest_mariadb() -> Result<PathBuf> {
    debian::system(
        "mariadb-11",
        "trixie",
        &["--variant=minbase", "--include=mariadb-server-core"],
    )
}

/// Installs everything that comes from Debian, and checks that the unpacked programs start.
pub(crate) fn from_debian() -> Result<()> {
    debian::install(
        &[
            debian::FOR_CLUSTER,
            debian::FOR_PIPELINES,
            debian::FOR_TESTS,
        ]
        .concat(),
    )?;
    let (prometheus, mariadb) = (prometheus()?, mariadb()?);
    for file in [
        runtime()?.join("usr/bin/containerd"),
        prometheus.join("prometheus"),
        prometheus.join("promtool"),
        mariadb.join("usr/sbin/mariadbd"),
        shellcheck()?,
    ] {
        let libraries = mariadb.join("usr/lib/x86_64-linux-gnu");
        program(file)
            .arg("--version")
            .env("LD_LIBRARY_PATH", libraries)
            .quiet()?;
    }
    Ok(())
}

/// The container runtime. Installing it would start a second containerd, or remove Docker's.
fn runtime() -> Result<PathBuf> {
    debian::unpacked(
        "runtime",
        &[
            "containerd",
            "runc",
            "containernetworking-plugins",
            "catatonit",
        ],
    )
}

/// MySQL, for the tests of the worker.
pub(crate) fn mysql() -> Result<PathBuf> {
    let packages = &["mysql-server=8.4.2", "mysql-client=8.4.2"];
    ready_made::server(paths::cache()?.join("mysql"), packages)
}

/// The newest PostgreSQL, for the tests of the worker. Debian's is the oldest that they use.
pub(crate) fn newest_postgres() -> Result<PathBuf> {
    // PostgreSQL refuses to run as root, and no other user can read the cache in root's home.
    let prefix = PathBuf::from("/var/cache/rivven-operator/postgres-18");
    ready_made::server(prefix, &["postgresql=18.6"])
}

pub(crate) fn opensearch() -> Result<PathBuf> {
    let packages = &["opensearch=2.19.1", "openjdk=21"];
    ready_made::server(paths::cache()?.join("opensearch"), packages)
}

pub(crate) fn azurite() -> Result<()> {
    npm("azurite", &["azurite@3.35.0"]).map(drop)
}

/// The type checker of the site's scripts, and the library that drives Chromium. Returns the folder for `NODE_PATH`.
pub(crate) fn for_site_check() -> Result<PathBuf> {
    npm(
        "site-check",
        &[
            "playwright-core@1.64.1",
            "typescript@5.9.3",
            "@types/node@20.19.25",
        ],
    )
}

/// Installs packages of Node.js, and returns the folder of their modules.
fn npm(folder: &str, packages: &[&str]) -> Result<PathBuf> {
    let (root, names) = (paths::cache()?.join(folder), packages.join(", "));
    let stamp = root.join(".installed");
    if !fs::read_to_string(&stamp).is_ok_and(|installed| installed == names) {
        step(&format!("installing {names}"), || {
            let install = program("npm").arg("install").args(packages);
            install.arg("--prefix").arg(&root).quiet()?;
            Ok(fs::write(stamp, &names)?)
        })?;
    }
    Ok(root.join("node_modules"))
}

/// MinIO, as the S3 server of pipelines.
pub(crate) fn minio() -> Result<()> {
    let (bin, package) = (paths::bin()?, "minio-server=2025.01.20.14.49.07");
    if ready_made::install(&bin, "minio", &[package], &["minio"])? || bin.join("minio").exists() {
        return Ok(());
    }
    let _building = GO.lock();
    step("building MinIO", || {
        program("go")
            .args([
                "install",
                "-v",
                "github.com/minio/minio@RELEASE.2025-01-20T14-49-07Z",
            ])
            .env("GOBIN", &bin)
            .env("CGO_ENABLED", "0")
            .quiet()
    })
}

/// Builds commands of a pinned Go module into `bin`, unless they were built from the same pins.
/// Returns whether it built.
///
/// A single command is called `name`, because the last element of its package may be a version.
fn go(
    bin: &Path,
    module: &str,
    name: &str,
    what: &str,
    flags: &str,
    packages: &[String],
) -> Result<bool> {
    let dir = paths::root().join("tests/cluster/modules").join(module);
    let stamp = bin.join(format!(".{name}"));
    let mut made_from = vec![fs::read(dir.join("go.mod"))?, fs::read(dir.join("go.sum"))?];
    for package in packages.iter().filter(|package| package.starts_with("./")) {
        made_from.push(fs::read(dir.join(package).join("main.go"))?);
    }
    made_from.extend([flags.into(), packages.join(" ").into()]);
    let _building = GO.lock();
    let key = digest(&made_from.iter().map(Vec::as_slice).collect::<Vec<_>>());
    if fs::read_to_string(&stamp).is_ok_and(|built| built == key) {
        return Ok(false);
    }
    if !program("go").arg("version").succeeds() {
        bail!("Go is needed to build {what}: install Go 1.26 or newer");
    }
    step(&format!("building {what}"), || {
        let output = if packages.len() == 1 {
            bin.join(name).into_os_string()
        } else {
            format!("{}/", bin.display()).into()
        };
        // Debug information is not linked (-w), so skip generating it, which saves a quarter of the
        // time. Disabling inlining saves another fifth.
        let build = program("go").args([
            "build",
            "-v",
            "-buildvcs=false",
            "-gcflags=all=-dwarf=false -l",
            "-ldflags",
            flags,
        ]);
        let build = build
            .arg("-o")
            .arg(output)
            .args(packages)
            .env("CGO_ENABLED", "0");
        // Collecting garbage a quarter as often saves a sixth of the compiler's time.
        build.env("GOGC", "400").dir(&dir).quiet()
    })?;
    fs::write(stamp, key)?;
    Ok(true)
}

/// The released broker. It is not optimized, which saves minutes.
pub(crate) const RELEASED_BROKER: Released = Released {
    package: "rivvend",
    folder: "broker",
    opt_level: "0",
    features: &[],
};

pub(crate) fn broker() -> Result<PathBuf> {
    RELEASED_BROKER.build()
}

/// The released broker for benchmarks and for other machines: optimized and static.
pub(crate) fn optimized_broker() -> Result<PathBuf> {
    let optimized = Released {
        folder: "broker-optimized",
        opt_level: "2",
        ..RELEASED_BROKER
    };
    optimized.build()
}

/// Builds the released connect worker from its published crate.
///
/// Omits the warehouses and clouds that no test uses. 0.0.22 does not compile without both databases.
pub(crate) fn connect() -> Result<PathBuf> {
    let worker = Released {
        package: "rivven-connect",
        folder: "connect",
        opt_level: "0",
        features: &[
            "--no-default-features",
            "--features",
            "http,postgres,mysql,mqtt",
        ],
    };
    worker.build()
}

/// A released program, which is built from its published crate into a folder of the cache.
pub(crate) struct Released {
    package: &'static str,
    folder: &'static str,
    opt_level: &'static str,
    features: &'static [&'static str],
}

impl Released {
    /// Where the program is once it is built.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        Ok(paths::cache()?
            .join(self.folder)
            .join("bin")
            .join(self.package))
    }

    fn build(&self) -> Result<PathBuf> {
        let _building = RELEASED.lock();
        if !self.is_built()? {
            step(&self.step_name(), || self.install()?.quiet())?;
        }
        self.path()
    }

    pub(crate) fn build_in_background(&self) -> Result<Background> {
        if self.is_built()? {
            return Ok(Background::DONE);
        }
        Background::start(self.step_name(), &self.install()?)
    }

    fn is_built(&self) -> Result<bool> {
        let version = program(self.path()?).arg("--version").read();
        Ok(version.is_ok_and(|version| version.trim().ends_with(BROKER)))
    }

    fn step_name(&self) -> String {
        format!("building the released {} {BROKER}", self.package)
    }

    fn install(&self) -> Result<Run> {
        let install = program("cargo")
            .args(["install", self.package, "--version", BROKER])
            .args(["--locked", "--force", "--root"])
            .arg(paths::cache()?.join(self.folder))
            .args(self.features)
            // All released programs share most dependencies.
            .env("CARGO_TARGET_DIR", paths::cache()?.join("released"))
            .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", self.opt_level)
            // Run outside this checkout, which may pin another compiler.
            .dir("/");
        // Not every system has a static C library.
        Ok(if self.opt_level == "0" {
            install
        } else {
            linking::statically(install)
        })
    }
}

/// `cargo deny`.
pub(crate) fn cargo_deny() -> Result<PathBuf> {
    let (bin, name) = (paths::bin()?, "cargo-deny");
    if ready_made::install(&bin, name, &["cargo-deny=0.19.0"], &[name])? {
        return Ok(bin.join(name));
    }
    cargo_tool(name, CARGO_DENY)
}

/// `cargo auditable`, which puts the list of its crates into each program.
pub(crate) fn cargo_auditable() -> Result<PathBuf> {
    cargo_tool("cargo-auditable", CARGO_AUDITABLE)
}

pub(crate) fn cargo_mutants() -> Result<PathBuf> {
    cargo_tool("cargo-mutants", CARGO_MUTANTS)
}

pub(crate) fn mdbook() -> Result<PathBuf> {
    ready_made_or_built("mdbook", "0.5.2")
}

/// The program that contains Mermaid, which draws the site's diagrams.
pub(crate) fn mdbook_mermaid() -> Result<PathBuf> {
    ready_made_or_built("mdbook-mermaid", "0.17.0")
}

fn ready_made_or_built(name: &str, version: &str) -> Result<PathBuf> {
    let bin = paths::bin()?;
    if ready_made::install(&bin, name, &[&format!("{name}={version}")], &[name])? {
        return Ok(bin.join(name));
    }
    cargo_tool(name, version)
}

/// Builds a tool from its published crate. Cargo does nothing if that version is installed.
fn cargo_tool(name: &str, version: &str) -> Result<PathBuf> {
    let root = paths::cache()?.join(name);
    // Optimizing would take minutes, and the tools run for seconds either way.
    let install = program("cargo")
        .args([
            "install",
            name,
            "--version",
            version,
            "--locked",
            "--debug",
            "--root",
        ])
        .arg(&root)
        .arg(r#"--config=profile.dev.package."*".opt-level=0"#)
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("CARGO_TARGET_DIR", root.join("target"))
        .dir("/");
    step(&format!("installing {name} {version}"), || install.quiet())?;
    Ok(root.join("bin").join(name))
}

/// A short hash.
pub(crate) fn digest(parts: &[&[u8]]) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
        hasher.update([0]);
    }
    hex::encode(&hasher.finalize()[..10])
}

/// The hash of a file's content.
pub(crate) fn file_digest(path: &Path) -> Result<String> {
    Ok(digest(&[
        &fs::read(path).with_context(|| path.display().to_string())?
    ]))
}
