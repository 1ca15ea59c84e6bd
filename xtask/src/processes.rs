//! A Kubernetes without root: etcd, the API server, the controller manager and the operator as processes
//! of this user, beside the node of `testkit/node`. All have one process group, and work in the state folder.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::json;

use crate::kubernetes::Release;
use crate::shell::{Run, program};
use crate::{checkout, images, paths, tools};

/// The file with the id of the process group.
const GROUP: &str = "process-group";
const KUBECONFIG: &str = "admin.conf";
/// Unix sockets, because etcd has no login. It takes the host and the port as the name of the file.
const ETCD: &str = "unix://localhost:2379";
const ETCD_PEER: &str = "unix://localhost:2380";
const TIMEOUT: Duration = Duration::from_mins(5);
const PAUSE: Duration = Duration::from_millis(200);

/// The running servers. They are removed when this program ends in any way, unless [`Self::keep`] is called.
pub(crate) struct Servers {
    state: PathBuf,
    /// Runs `cargo xtask down` when its input ends without a line. Ctrl-C does not reach its process group.
    watchdog: Child,
    running: Vec<(&'static str, Child)>,
}

impl Servers {
    /// Starts them in the new folder `state`. `kubectl` returns a command that uses the kubeconfig there.
    pub(crate) fn start(state: PathBuf, kubectl: impl Fn() -> Run) -> Result<Self> {
        let watchdog = program("sh").args(["-c", r#"read keep || exec "$0" down --name demo"#]);
        let mut watchdog = watchdog.arg(std::env::current_exe()?).command();
        watchdog.process_group(0).stdin(Stdio::piped());
        let mut servers = Self {
            watchdog: watchdog.stdout(File::create("/dev/null")?).spawn()?,
            running: Vec::new(),
            state,
        };
        // Whoever can reach etcd or read the token can run programs as this user.
        DirBuilder::new().mode(0o700).create(&servers.state)?;
        fs::write(servers.state.join(GROUP), servers.watchdog.id().to_string())?;
        servers.start_kubernetes(&kubectl)?;

        let (programs, image) = (checkout::folder(), images::operator());
        let node = [
            format!("--operator-image={image}"),
            format!("--programs={}", programs.display()),
            format!(
                "--image={}={}",
                images::broker(),
                tools::RELEASED_BROKER.path()?.display()
            ),
            format!(
                "--image={}={}",
                images::test_broker(),
                checkout::path("rivvend").display()
            ),
            format!(
                "--image={}={}",
                images::load_generator(),
                checkout::path("load").display()
            ),
        ];
        servers.spawn(&programs, "node", node.iter().map(String::as_str))?;
        // The node registers after it has created the default storage class.
        servers.wait_for(|| kubectl().args(["get", "node", "local"]))?;
        let flags = format!(
            "--leader-election=false --metrics-addr=127.0.0.1:0 --health-addr=127.0.0.1:0 --backup-image={image}"
        );
        servers.spawn(&programs, "rivven-operator", flags.split(' '))?;
        Ok(servers)
    }

    fn start_kubernetes(&mut self, kubectl: impl Fn() -> Run) -> Result<()> {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
            .local_addr()?
            .port();
        let release = Release::selected().folder()?;
        write_credentials(&self.state, port)?;
        let flags = format!(
            "--data-dir=etcd --unsafe-no-fsync --listen-client-urls={ETCD} --advertise-client-urls={ETCD} \
             --listen-peer-urls={ETCD_PEER} --initial-advertise-peer-urls={ETCD_PEER} --initial-cluster=default={ETCD_PEER}"
        );
        self.spawn(&paths::bin()?, "etcd", flags.split(' '))?;
        let flags = format!(
            "--etcd-servers={ETCD} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port} \
             --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 \
             --tls-cert-file=apiserver.crt --tls-private-key-file=apiserver.key --token-auth-file=tokens \
             --anonymous-auth=false --authorization-mode=RBAC --service-account-issuer=https://kubernetes.default.svc \
             --service-account-key-file=sa.pub --service-account-signing-key-file=sa.key"
        );
        self.spawn(&release, "kube-apiserver", flags.split(' '))?;
        self.wait_for(|| kubectl().args(["get", "--raw=/readyz"]))?;
        let crds = paths::root().join("deploy/crds");
        kubectl()
            .args(["apply", "--server-side", "-f"])
            .arg(crds)
            .quiet()?;
        self.wait_for(|| kubectl().args(["wait", "--for=condition=Established", "crds", "--all"]))?;
        // It starts after the CRDs, because its garbage collector looks for new kinds only every 30 s. The
        // node sends no heartbeats, and Kubernetes refuses endpoints on loopback.
        let flags = format!(
            "--kubeconfig={KUBECONFIG} --leader-elect=false --secure-port=0 \
             --controllers=*,-node-lifecycle-controller,-endpoints-controller,-endpointslice-controller"
        );
        self.spawn(&release, "kube-controller-manager", flags.split(' '))?;
        self.wait_for(|| kubectl().args(["get", "serviceaccount", "default"]))
    }

    fn spawn<'a>(
        &mut self,
        folder: &Path,
        name: &'static str,
        args: impl Iterator<Item = &'a str>,
    ) -> Result<()> {
        let log = File::create(self.state.join(format!("{name}.log")))?;
        let mut server = program(folder.join(name))
            .args(args)
            .dir(&self.state)
            .command();
        server.env_clear().envs([
            ("KUBECONFIG", KUBECONFIG),
            ("RIVVEN_TEST_ADDRESSES", "addresses"),
            // Otherwise etcd 3.4 refuses to start on Arm.
            ("ETCD_UNSUPPORTED_ARCH", "arm64"),
        ]);
        server.process_group(self.watchdog.id().try_into()?);
        server
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.running.push((name, server.spawn().context(name)?));
        Ok(())
    }

    /// Repeats a command until it succeeds. A server that exits ends the wait at once.
    fn wait_for(&mut self, check: impl Fn() -> Run) -> Result<()> {
        let began = Instant::now();
        while let Err(error) = check().quiet() {
            self.ensure_running()?;
            ensure!(began.elapsed() < TIMEOUT, "timed out: {error:#}");
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Fails if a server has exited. The error quotes its log, which is deleted with the state.
    pub(crate) fn ensure_running(&mut self) -> Result<()> {
        for (name, server) in &mut self.running {
            if server.try_wait()?.is_some() {
                let log = fs::read_to_string(self.state.join(format!("{name}.log")))?;
                let lines: Vec<_> = log.lines().collect();
                bail!(
                    "{name} has exited:\n{}",
                    lines[lines.len().saturating_sub(5)..].join("\n")
                );
            }
        }
        Ok(())
    }

    /// Leaves them running until `cargo xtask down`.
    pub(crate) fn keep(mut self) -> Result<()> {
        Ok(writeln!(
            self.watchdog
                .stdin
                .as_mut()
                .context("the watchdog's input")?
        )?)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // Waiting closes its input first.
        let _ = self.watchdog.wait();
    }
}

/// Writes new keys, the administrator's token and a kubeconfig.
fn write_credentials(state: &Path, port: u16) -> Result<()> {
    let server = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let accounts = rcgen::KeyPair::generate()?;
    let random = || getrandom::u64().map_err(|error| anyhow!("no random numbers: {error}"));
    let token = format!("{:016x}{:016x}", random()?, random()?);
    let cluster = json!({ "server": format!("https://127.0.0.1:{port}"), "certificate-authority": "apiserver.crt" });
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "rivven-demo",
        "contexts": [{ "name": "rivven-demo", "context": { "cluster": "rivven-demo", "user": "admin" } }],
        "clusters": [{ "name": "rivven-demo", "cluster": cluster }],
        "users": [{ "name": "admin", "user": { "token": token } }],
    });
    for (name, content) in [
        ("apiserver.crt", server.cert.pem()),
        ("apiserver.key", server.signing_key.serialize_pem()),
        ("sa.key", accounts.serialize_pem()),
        ("sa.pub", accounts.public_key_pem()),
        ("tokens", format!("{token},admin,admin,system:masters\n")),
        (KUBECONFIG, kubeconfig.to_string()),
    ] {
        fs::write(state.join(name), content)?;
    }
    Ok(())
}

/// Kills the servers and pods of this state folder, and deletes it. Does nothing if it is not theirs.
pub(crate) fn remove(state: &Path) -> Result<()> {
    let Ok(group) = fs::read_to_string(state.join(GROUP)) else {
        return Ok(());
    };
    let (state, began) = (state.canonicalize()?, Instant::now());
    // The group alone could be another's after a reboot, and the folder alone could be that of a user's shell.
    let is_ours = |id: &String| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        let fields = stat.rsplit(')').next().unwrap_or_default();
        fields.split_whitespace().nth(2) == Some(&group)
            && fs::read_link(format!("/proc/{id}/cwd")).is_ok_and(|it| it.starts_with(&state))
    };
    loop {
        let ids = fs::read_dir("/proc")?
            .flatten()
            .filter_map(|it| it.file_name().into_string().ok());
        let ours: Vec<_> = ids.filter(is_ours).collect();
        if ours.is_empty() {
            return Ok(fs::remove_dir_all(state)?);
        }
        ensure!(
            began.elapsed() < TIMEOUT,
            "these processes do not end: {ours:?}"
        );
        // A process may have exited meanwhile.
        let _ = program("sh")
            .args(["-c", r#"kill -9 "$@""#, "sh"])
            .args(ours)
            .quiet();
        std::thread::sleep(PAUSE / 10);
    }
}
