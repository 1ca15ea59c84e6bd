//! Runs the built plugin against a simulated API server.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    dead_code,
    reason = "tests"
)]

mod forward;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{BufRead, BufReader, Read, Write, read_to_string};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use rivven_sim::{Behaviour, Session, Sim};
use rivven_test_support::certificates::Ca;
use serde_json::json;
use tempfile::TempDir;

/// The plugin's user name in the request log of the simulated API server.
pub const USER: &str = "plugin";

/// The API server's response to a log request for a node that is down.
pub const NO_ANSWER: &str = r#"{"kind":"Status","status":"Failure","message":"dial tcp 10.0.0.3:10250: i/o timeout","code":500}"#;

/// Creates the operator's pod.
pub fn operator(sim: &Sim) {
    sim.behave_pod("rivven-operator-1", Behaviour::Ok);
    let container = json!({ "name": "operator", "image": "operator" });
    sim.apply(json!({
        "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [container] },
        "metadata": { "name": "rivven-operator-1", "namespace": "kube-system", "labels": { "rivven.io/operator": "true" } },
    }));
}

/// A user's terminal, with a kubeconfig that points to the simulated API server.
pub struct Terminal {
    home: TempDir,
    /// The address of the simulated API server.
    pub server: SocketAddr,
    /// Injects faults into the plugin's requests.
    pub session: Session,
    /// The targets of port-forwards, by `POD` or `POD:PORT`.
    forwarded: Arc<Mutex<BTreeMap<String, SocketAddr>>>,
    /// Container logs by `POD` or `POD/CONTAINER`, because the simulated API server has none.
    logs: Logs,
    /// The path prefixes that this user may not read.
    forbidden: Arc<Mutex<Vec<String>>>,
    /// Whether the API server lists the subresource `pods/resize`.
    resizes: Arc<AtomicBool>,
    /// The server ends when this is dropped.
    running: tokio::sync::oneshot::Sender<()>,
}

type Logs = Arc<Mutex<BTreeMap<String, String>>>;

/// The key of a pod's log from before its last restart.
pub fn previous(pod: &str) -> String {
    format!("{pod} previously")
}

/// The exit code and output of a command.
#[derive(Debug)]
pub struct Output {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Output {
    #[track_caller]
    pub fn assert_printed(&self, code: i32, part: &str) {
        assert!(self.code == code && self.out.contains(part), "{self:?}");
    }

    #[track_caller]
    pub fn assert_error(&self, part: &str) {
        assert!(self.code == 2 && self.err.contains(part), "{self:?}");
    }

    /// Checks the exit code, the width of the output, and that it has these phrases on any lines.
    #[track_caller]
    pub fn assert(&self, code: i32, phrases: &[&str]) {
        let all = format!("{}{}", self.out, self.err);
        assert_eq!(self.code, code, "{all}");
        assert_eq!(
            self.out.lines().find(|line| line.chars().count() > 80),
            None
        );
        let words = all.split_whitespace().collect::<Vec<_>>().join(" ");
        for phrase in phrases {
            assert!(words.contains(phrase), "{phrase}: {all}");
        }
    }
}

/// A command in the background. It ends with the test.
pub struct Running(pub Child);

impl Running {
    pub fn finish(&mut self) -> Output {
        Output {
            out: read_to_string(self.0.stdout.take().unwrap()).unwrap(),
            err: read_to_string(self.0.stderr.take().unwrap()).unwrap(),
            code: self.0.wait().unwrap().code().unwrap_or(-1),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Reads an HTTP request that has no body.
pub fn request_head(stream: impl Read) -> String {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines
        .take_while(|line| !line.is_empty())
        .map(|line| line + "\n")
        .collect()
}

fn core_resources(can_resize: bool) -> serde_json::Value {
    let name = if can_resize { "pods/resize" } else { "pods" };
    let resource =
        json!({ "name": name, "singularName": "", "kind": "Pod", "namespaced": true, "verbs": [] });
    json!({ "groupVersion": "v1", "resources": [resource] })
}

impl Terminal {
    /// Serves the simulated API on a local port, in its own thread because a test may block on a command.
    pub fn at(sim: &Sim) -> Self {
        let (tell, reported) = std::sync::mpsc::channel::<SocketAddr>();
        let session = sim.session(USER);
        let (plugin_session, logs, forbidden) = (
            session.clone(),
            Logs::default(),
            Arc::<Mutex<Vec<String>>>::default(),
        );
        let (logged, closed) = (logs.clone(), forbidden.clone());
        let forwarded = Arc::<Mutex<BTreeMap<String, SocketAddr>>>::default();
        let target = forwarded.clone();
        let resizes = Arc::new(AtomicBool::new(true));
        let can_resize = resizes.clone();
        let (running, mut dropped) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
                tell.send(listener.local_addr().unwrap()).unwrap();
                let client = plugin_session.client();
                loop {
                    let (stream, _) = tokio::select! {
                        accepted = listener.accept() => accepted.unwrap(),
                        _ = &mut dropped => return,
                    };
                    let (client, logged, closed) = (client.clone(), logged.clone(), closed.clone());
                    stream.set_nodelay(true).unwrap();
                    let (target, can_resize) = (target.clone(), can_resize.clone());
                    let answer = service_fn(move |request: http::Request<Incoming>| {
                        let client = client.clone();
                        let path = request.uri().path().to_owned();
                        let before = request.uri().query().is_some_and(|query| query.contains("previous=true"));
                        let pod = path.strip_suffix("/log").and_then(|path| path.rsplit('/').next());
                        let log = pod.map(|pod| if before { previous(pod) } else { pod.to_owned() });
                        let mut query = request.uri().query().unwrap_or_default().split('&');
                        let container = query.find_map(|pair| pair.strip_prefix("container=")).unwrap_or_default();
                        let read = |log: &str| logged.lock().unwrap().get(log).cloned();
                        let log = log.map(|log| read(&format!("{log}/{container}")).or(read(&log)).unwrap_or_default());
                        let pod = path.strip_suffix("/portforward").and_then(|path| path.rsplit('/').next());
                        let port = request.uri().query().unwrap_or_default().rsplit("ports=").next().unwrap();
                        let find = |key: &str| target.lock().unwrap().get(key).copied();
                        let target = pod.and_then(|pod| find(&format!("{pod}:{port}")).or(find(pod)));
                        let is_closed = closed.lock().unwrap().iter().any(|closed| path.starts_with(closed));
                        let discovery = (path == "/api/v1").then(|| core_resources(can_resize.load(Ordering::Relaxed)));
                        async move {
                            if let Some(list) = discovery {
                                return Ok(http::Response::new(Body::from(list.to_string().into_bytes())));
                            }
                            if is_closed {
                                let refusal = json!({ "kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden", "message": format!("{path} is forbidden") });
                                let body = Body::from(refusal.to_string().into_bytes());
                                return Ok(http::Response::builder().status(403).body(body).unwrap());
                            }
                            if let Some(target) = target {
                                return Ok(forward::accept(request, target));
                            }
                            if let Some(log) = log {
                                let code = if log == NO_ANSWER { 500 } else { 200 };
                                return Ok(http::Response::builder()
                                    .status(code)
                                    .body(Body::from(log.into_bytes()))
                                    .unwrap());
                            }
                            let (parts, body) = request.into_parts();
                            let body = body.collect().await.unwrap().to_bytes().to_vec();
                            let request = http::Request::from_parts(parts, Body::from(body));
                            Ok::<_, Infallible>(client.send(request).await.unwrap())
                        }
                    });
                    tokio::spawn(
                        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), answer).with_upgrades(),
                    );
                }
            });
        });
        let home = TempDir::new().unwrap();
        let server = reported.recv().unwrap();
        let config = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
             clusters: [{{ name: model, cluster: {{ server: 'http://{server}', certificate-authority: ca.crt }} }}]\nusers: [{{ name: me, user: {{}} }}]\n\
             contexts:\n- {{ name: test, context: {{ cluster: model, user: me }} }}\n\
             - {{ name: elsewhere, context: {{ cluster: model, user: me, namespace: elsewhere }} }}\n",
        );
        std::fs::write(home.path().join("config"), config).unwrap();
        // Otherwise each run of the plugin parses the system's CAs, which takes longer than its work.
        std::fs::write(home.path().join("ca.crt"), Ca::new("model").pem()).unwrap();
        Self {
            home,
            server,
            session,
            forwarded,
            logs,
            forbidden,
            resizes,
            running,
        }
    }

    /// Makes the API server look like one before Kubernetes 1.33.
    pub fn serve_no_resize(&self) {
        self.resizes.store(false, Ordering::Relaxed);
    }

    /// Sets a pod's log. `lines` includes the kubelet's timestamps.
    pub fn log(&self, pod: &str, lines: &str) {
        self.logs
            .lock()
            .unwrap()
            .insert(pod.to_owned(), lines.to_owned());
    }

    /// Denies this user read access to these paths and everything below them.
    pub fn forbid(&self, paths: &[&str]) {
        self.forbidden
            .lock()
            .unwrap()
            .extend(paths.iter().map(|path| (*path).to_owned()));
    }

    /// Reads a file in the directory that commands run in.
    pub fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.home.path().join(name)).unwrap()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.home.path().join("config")
    }

    /// Writes a file in the directory that commands run in.
    pub fn file(&self, name: &str, content: &str) {
        std::fs::write(self.home.path().join(name), content).unwrap();
    }

    /// The plugin with these arguments, 80 columns wide.
    pub fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-rivven"));
        command
            .args(arguments.split_whitespace())
            .current_dir(self.home.path());
        command
            .env_clear()
            .env("KUBECONFIG", self.kubeconfig())
            .env("COLUMNS", "80");
        command
    }

    /// Port-forwards to a pod lead to this address from now on.
    pub fn forward_to(&self, pod: &str, address: SocketAddr) {
        self.forwarded
            .lock()
            .unwrap()
            .insert(pod.to_owned(), address);
    }

    /// Starts the plugin in the background.
    pub fn start(&self, arguments: &str) -> Running {
        Running(
            self.command(arguments)
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    /// Runs the plugin to completion.
    pub fn run(&self, arguments: &str) -> Output {
        execute(&mut self.command(arguments))
    }

    /// Runs a shell command line in which `kubectl rivven` is the built plugin.
    pub fn shell(&self, line: &str) -> Output {
        let bin = PathBuf::from(env!("CARGO_BIN_EXE_kubectl-rivven"));
        let kubectl = format!(
            "#!/bin/sh\n[ \"$1\" = rivven ] || exit 9\nshift\nexec '{}' \"$@\"\n",
            bin.display()
        );
        let path = self.home.path().join("kubectl");
        if !path.exists() {
            let mut file = std::fs::File::create(&path).unwrap();
            file.write_all(kubectl.as_bytes()).unwrap();
            drop(file);
            std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755))
                .unwrap();
        }
        let paths = format!(
            "{}:/usr/local/bin:/usr/bin:/bin",
            self.home.path().display()
        );
        let mut shell = Command::new("bash");
        shell
            .args(["-c", line])
            .current_dir(self.home.path())
            .env_clear()
            .env("PATH", paths);
        execute(
            shell
                .env("KUBECONFIG", self.kubeconfig())
                .env("COLUMNS", "80")
                .env("HOME", self.home.path()),
        )
    }
}

pub fn execute(command: &mut Command) -> Output {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    Output {
        code: output.status.code().unwrap_or(-1),
        out: text(output.stdout),
        err: text(output.stderr),
    }
}
