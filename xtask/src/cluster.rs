//! Names, paths and subnets of the local clusters. The scripts in `tests/cluster` do the work.

use std::ffi::OsString;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::kubernetes::Release;
use crate::progress::{note, step};
use crate::shell::{Run, both, program};
use crate::{certificates, checkout, images, last_release, paths, processes, tools};

/// The local Kubernetes clusters. Both can run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Cluster {
    /// For `cargo xtask demo`.
    Demo,
    /// For the end-to-end tests.
    Test,
}

impl Cluster {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Demo => "demo",
            Self::Test => "test",
        }
    }

    pub(crate) fn state(self) -> PathBuf {
        // `cache` fails only without a home directory, and then installing the tools has failed already.
        paths::cache().unwrap_or_default().join(self.name())
    }

    pub(crate) fn kubeconfig(self) -> PathBuf {
        self.state().join("admin.conf")
    }

    /// The environment variables that describe this cluster to the scripts in `tests/cluster`.
    pub(crate) fn variables(self) -> Result<[(&'static str, OsString); 6]> {
        Ok([
            ("KUBECACHEDIR", self.kube_cache().into()),
            ("RIVVEN_BIN", paths::cache()?.join("bin").into()),
            ("RIVVEN_KUBERNETES", Release::selected().folder()?.into()),
            ("RIVVEN_STATE", self.state().into()),
            ("RIVVEN_CLUSTER", self.name().into()),
            ("RIVVEN_SUBNET", xtask_preflight::subnet(self.name()).into()),
        ])
    }

    /// The command for a script in `tests/cluster`, with this cluster's variables.
    pub(crate) fn script(self, name: &str) -> Result<Run> {
        let script = program(paths::root().join("tests/cluster").join(name));
        Ok(self
            .variables()?
            .iter()
            .fold(script, |script, (name, value)| script.env(name, value)))
    }

    /// The network namespace of the cluster's nodes. The name must match `tests/cluster/lib.sh`.
    pub(crate) fn network(self) -> String {
        format!("rivven-{}", self.name())
    }

    /// A `kubectl` command for this cluster.
    pub(crate) fn kubectl(self) -> Run {
        self.client(&paths::cache().unwrap_or_default().join("bin/kubectl"))
    }

    /// A command that uses this cluster, and neither reads nor writes `~/.kube`.
    pub(crate) fn client(self, file: &Path) -> Run {
        program(file)
            .env("KUBECONFIG", self.kubeconfig())
            .env("KUBECACHEDIR", self.kube_cache())
    }

    fn kube_cache(self) -> PathBuf {
        self.state().join("kube-cache")
    }

    /// The file that marks a complete start. It is written last, so an interrupted start leaves none.
    fn stamp(self) -> PathBuf {
        self.state().join("run/up")
    }

    pub(crate) fn is_up(self) -> bool {
        fs::read_to_string(self.stamp())
            .is_ok_and(|version| version == Release::selected().version())
            && self
                .kubectl()
                .args(["get", "--raw", "/readyz", "--request-timeout=30s"])
                .succeeds()
    }

    /// Starts the cluster from scratch, and removes what an earlier run left.
    fn start(self) -> Result<()> {
        step(
            &format!(
                "starting Kubernetes {} as cluster {}",
                Release::selected().version(),
                self.name()
            ),
            || {
                self.remove()?;
                self.script("up.sh")?.quiet()
            },
        )
    }

    /// Starts cert-manager, unless it runs. Only long tests need it, because it must be compiled with Go.
    pub(crate) fn start_cert_manager(self) -> Result<()> {
        if self.state().join("run/cert-manager.pid").exists() {
            return Ok(());
        }
        tools::cert_manager()?;
        self.script("cert-manager.sh")?.quiet()
    }

    /// Starts the cluster if it is not up, and loads the image of the released broker. Builds these
    /// programs meanwhile.
    pub(crate) fn up_without_operator(self, programs: &[&str]) -> Result<()> {
        both(tools::broker, || self.up_without_images(programs))?;
        self.load_released_broker()
    }

    /// Starts the cluster if it is not up. Builds these programs meanwhile.
    pub(crate) fn up_without_images(self, programs: &[&str]) -> Result<()> {
        let was_up = self.is_up();
        let kubernetes = || {
            tools::for_cluster()?;
            if was_up {
                note(&format!("==> cluster {} is up already", self.name()));
                return Ok(());
            }
            self.start()
        };
        both(kubernetes, || {
            checkout::build(&[programs, &["volumes"]].concat())
        })?;
        if !was_up {
            self.start_volumes()?;
            fs::write(self.stamp(), Release::selected().version())?;
        }
        Ok(())
    }

    /// Starts the cluster if it is not up, and loads the images of the released broker and the operator.
    pub(crate) fn up(self) -> Result<()> {
        self.up_without_operator(&[&["rivven-operator"], &images::BESIDE_OPERATOR[..]].concat())?;
        self.load_operator(&checkout::path("rivven-operator"))
    }

    /// Like `up`, and also loads the image of the test broker.
    pub(crate) fn up_with_test_broker(self) -> Result<()> {
        self.up()?;
        checkout::build(&["rivvend"])?;
        self.load_test_broker()
    }

    pub(crate) fn load_released_broker(self) -> Result<()> {
        self.load(&images::broker(), &[(&tools::broker()?, "/app")])
    }

    pub(crate) fn load_test_broker(self) -> Result<()> {
        self.load(
            &images::test_broker(),
            &[(&checkout::path("rivvend"), "/app")],
        )
    }

    /// Loads the operator's image, built from the binary `operator` and the other programs in its folder.
    pub(crate) fn load_operator(self, operator: &Path) -> Result<()> {
        self.load_operator_with(operator, &images::BESIDE_OPERATOR)
    }

    pub(crate) fn load_operator_with(self, operator: &Path, others: &[&str]) -> Result<()> {
        self.load_operator_as(&images::operator(), operator, others)
    }

    pub(crate) fn load_last_release(self) -> Result<()> {
        let operator = last_release::build()?;
        self.load_operator_as(&images::last_release(), &operator, &images::BESIDE_OPERATOR)
    }

    fn load_operator_as(self, image: &str, operator: &Path, others: &[&str]) -> Result<()> {
        let mut files = vec![(operator.to_owned(), "/rivven-operator".to_owned())];
        for name in others {
            files.push((operator.with_file_name(name), format!("/{name}")));
        }
        files.push((self.ca_bundle()?, certificates::FILE.to_owned()));
        let files: Vec<_> = files
            .iter()
            .map(|(file, place)| (file.as_path(), place.as_str()))
            .collect();
        self.load(image, &files)
    }

    pub(crate) fn load_released_worker(self) -> Result<()> {
        let worker = tools::connect()?;
        images::connect()
            .iter()
            .try_for_each(|image| self.load(image, &[(&worker, "/app")]))
    }

    /// The shell command that makes `kubectl` and `helm` use this cluster.
    pub(crate) fn exports(self) -> Result<String> {
        Ok(format!(
            "export KUBECONFIG='{}' KUBECACHEDIR='{}' PATH='{}':\"$PATH\"",
            self.kubeconfig().display(),
            self.kube_cache().display(),
            paths::bin()?.display()
        ))
    }

    fn ca_bundle(self) -> Result<PathBuf> {
        let file = self.state().join("run/ca-certificates.crt");
        fs::write(&file, certificates::bundle())?;
        Ok(file)
    }

    /// Loads an image built from `files`, each a source path and a path in the image. The first file is
    /// the entrypoint. Does nothing if the cluster already has an image with this content.
    pub(crate) fn load(self, image: &str, files: &[(&Path, &str)]) -> Result<()> {
        let mut digest = String::new();
        for (file, place) in files {
            write!(digest, "{place} {} ", tools::file_digest(file)?)?;
        }
        let stamp = self
            .state()
            .join("run")
            .join(format!("image-{image}").replace(['/', ':'], "-"));
        if fs::read_to_string(&stamp).is_ok_and(|loaded| loaded == digest) {
            return Ok(());
        }
        step(&format!("loading image {image}"), || {
            let entrypoint = files.first().map_or("", |(_, place)| place);
            let places = files
                .iter()
                .map(|(file, place)| format!("{}={place}", file.display()));
            self.script("image.sh")?
                .args([image, entrypoint, images::USER])
                .args(places)
                .quiet()
        })?;
        fs::write(stamp, digest)?;
        Ok(())
    }

    /// Starts the volume provisioner, which runs beside the cluster until `down`.
    fn start_volumes(self) -> Result<()> {
        let log = fs::File::create(self.state().join("log/volumes.log"))?;
        // Run a copy, because the next build replaces the original.
        let copy = self.state().join("run/volumes");
        fs::copy(checkout::path("volumes"), &copy)?;
        let mut daemon = program("setsid").arg(&copy).arg(self.state()).command();
        let child = daemon
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("the volume provisioner")?;
        fs::write(self.state().join("run/volumes.pid"), child.id().to_string())?;
        Ok(())
    }

    /// Removes the cluster.
    pub(crate) fn down(self) -> Result<()> {
        step(&format!("removing cluster {}", self.name()), || {
            self.remove()
        })
    }

    fn remove(self) -> Result<()> {
        processes::remove(&self.state())?;
        // Another user has started no containers, and the script would need root.
        if self.state().exists() || xtask_preflight::is_root() {
            self.script("down.sh")?.quiet()?;
        }
        Ok(())
    }
}
