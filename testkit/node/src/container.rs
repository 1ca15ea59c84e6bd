//! A container as a process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::{self, EnvVar};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::addresses;
use crate::pod::Sandbox;
use crate::volumes::{self, Mounts};

/// How long a container waits after it has exited or failed to start.
const RETRY: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Container {
    spec: v1::Container,
    process: Option<Child>,
    next_start: Instant,
    starts: u32,
    /// `state` and `lastState` of its status.
    state: Value,
    last_state: Value,
    pub(crate) is_ready: bool,
}

impl Container {
    pub(crate) fn new(spec: &v1::Container) -> Self {
        Self {
            spec: spec.clone(),
            process: None,
            next_start: Instant::now(),
            starts: 0,
            state: json!({ "waiting": { "reason": "PodInitializing" } }),
            last_state: json!({}),
            is_ready: false,
        }
    }

    pub(crate) fn exit_code(&self) -> Option<i64> {
        self.state["terminated"]["exitCode"].as_i64()
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn status(&self) -> Value {
        json!({
            "name": self.spec.name,
            "image": self.spec.image,
            "imageID": "",
            "containerID": self.process.as_ref().and_then(Child::id).map(|id| format!("process://{id}")),
            "ready": self.is_ready,
            "started": self.is_running(),
            "restartCount": self.starts.saturating_sub(1),
            "state": self.state,
            "lastState": self.last_state,
        })
    }

    /// Starts the process unless it runs or has just ended. The status reports a failure.
    pub(crate) async fn start(&mut self, sandbox: &Sandbox) {
        if self.is_running() || Instant::now() < self.next_start {
            return;
        }
        if self.exit_code().is_some() {
            self.last_state = self.state.take();
        }
        self.next_start = Instant::now() + RETRY;
        self.state = match self.spawn(sandbox).await {
            Ok(process) => {
                self.process = Some(process);
                self.starts += 1;
                json!({ "running": { "startedAt": Timestamp::now() } })
            }
            Err(error) => {
                json!({ "waiting": { "reason": "CreateContainerError", "message": format!("{error:#}") } })
            }
        };
    }

    async fn spawn(&self, sandbox: &Sandbox) -> Result<Child> {
        let (spec, settings) = (&self.spec, &sandbox.node.settings);
        let words = [&spec.command, &spec.args].map(|it| it.as_deref().unwrap_or_default());
        let mut words = words.concat().into_iter();
        let mut mounts = Mounts::new(spec, sandbox.volumes().await?)?;
        let wanted = spec.image.as_deref().unwrap_or_default();
        let program = if let Some(image) = settings.images.iter().find(|it| it.name == wanted) {
            mounts.add("/app", image.program.clone());
            let name = spec.command.as_ref().and_then(|_| words.next());
            let program = mounts.moved(name.as_deref().unwrap_or("/app"));
            PathBuf::from(program.context("a command outside the mounts")?)
        } else if wanted == settings.operator_image {
            let name = words.next().context("no command")?;
            settings.programs.join(name.trim_start_matches('/'))
        } else {
            bail!("this node runs only the images of the demo, and not {wanted}");
        };
        let message = self.file(sandbox, "message");
        fs::write(&message, "")?;
        mounts.add("/dev/termination-log", message);
        let moved = |value: &str| -> Result<String> {
            let moved = sandbox.addresses.moved(value)?;
            Ok(moved
                .or_else(|| mounts.moved(value))
                .unwrap_or_else(|| value.to_owned()))
        };

        let log = self.file(sandbox, "log");
        let log = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(&program);
        command.env_clear().kill_on_drop(true);
        command.stdout(log.try_clone()?).stderr(log);
        for word in words {
            command.arg(match word.split_once('=') {
                Some((flag, value)) => format!("{flag}={}", moved(value)?),
                None => moved(&word)?,
            });
        }
        command.env(
            "RIVVEN_TEST_ADDRESSES",
            std::path::absolute(addresses::FOLDER)?,
        );
        let mut earlier = BTreeMap::<String, String>::new();
        for variable in spec.env.as_deref().unwrap_or_default() {
            let mut text = value(sandbox, variable).await?;
            for (reference, value) in &earlier {
                text = text.replace(reference, value);
            }
            command.env(&variable.name, moved(&text)?);
            earlier.insert(format!("$({})", variable.name), text);
        }
        let process = command.current_dir(&sandbox.home).spawn();
        process.with_context(|| program.display().to_string())
    }

    fn file(&self, sandbox: &Sandbox, extension: &str) -> PathBuf {
        sandbox.home.join(format!("{}.{extension}", self.spec.name))
    }

    /// Notices whether the process has exited or is ready.
    pub(crate) async fn observe(&mut self, sandbox: &Sandbox) {
        if let Some(Ok(Some(exit))) = self.process.as_mut().map(Child::try_wait) {
            (self.process, self.next_start) = (None, Instant::now() + RETRY);
            self.state = json!({ "terminated": {
                "exitCode": exit.code().or(exit.signal().map(|signal| 128 + signal)),
                "reason": if exit.success() { "Completed" } else { "Error" },
                "message": fs::read_to_string(self.file(sandbox, "message")).ok(),
                "startedAt": self.state["running"]["startedAt"],
                "finishedAt": Timestamp::now(),
            } });
        }
        // A ready process is not probed again, so that an idle demo causes no load.
        self.is_ready &= self.is_running();
        if self.is_running() && !self.is_ready {
            let probed = tokio::time::timeout(PROBE_TIMEOUT, self.probe(sandbox)).await;
            self.is_ready = matches!(probed, Ok(Ok(true)));
        }
    }

    async fn probe(&self, sandbox: &Sandbox) -> Result<bool> {
        let spec = &self.spec;
        let Some(probe) = spec
            .readiness_probe
            .iter()
            .chain(&spec.startup_probe)
            .next()
        else {
            return Ok(true);
        };
        let http = probe.http_get.as_ref();
        let port = http
            .map(|it| &it.port)
            .or(probe.tcp_socket.as_ref().map(|it| &it.port));
        let port = match port.context("a probe without a port")? {
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let mut ports = spec.ports.iter().flatten();
                let named = ports.find(|port| port.name.as_ref() == Some(name));
                named.context("an unknown port")?.container_port
            }
        };
        let mut stream = TcpStream::connect(sandbox.addresses.of(port.try_into()?)?).await?;
        let Some(path) = http.and_then(|it| it.path.as_ref()) else {
            return Ok(true);
        };
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut status = [0; 10];
        stream.read_exact(&mut status).await?;
        Ok(status.ends_with(b" 2"))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let id = self.process.as_ref().and_then(Child::id);
        if let Some(id) = id.and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            // It may have exited meanwhile. Its id is not reused before `observe` has waited for it.
            let _ = kill_process(id, signal);
        }
    }
}

async fn value(sandbox: &Sandbox, variable: &EnvVar) -> Result<String> {
    let Some(from) = &variable.value_from else {
        return Ok(variable.value.clone().unwrap_or_default());
    };
    if let Some(key) = &from.secret_key_ref {
        let mut secret = volumes::secret(&sandbox.node, &sandbox.pod, &key.name).await?;
        let bytes = secret
            .remove(&key.key)
            .context("a missing key of a Secret")?;
        return Ok(String::from_utf8(bytes)?);
    }
    let field = from.field_ref.as_ref();
    let field = field.context("this node reads variables only from Secrets and fields")?;
    volumes::field(&sandbox.pod, &field.field_path)
}
