//! `kubectl rivven report`: a cluster's data, with secrets redacted.

use std::collections::BTreeMap;

use crate::support::broker::Fleet;
use crate::support::{CLUSTERS, TOPICS, World, cluster, connect, released, topic_of_x};
use crate::terminal::{Terminal, USER, operator, previous};
use k8s_openapi::ByteString;
use miniz_oxide::inflate::decompress_to_vec;
use rawzip::ZipArchive;
use rivven_sim::Sim;
use serde_json::{Value, json};

/// Unpacks a report into its files, by name.
fn opened(archive: &[u8]) -> BTreeMap<String, String> {
    let archive = ZipArchive::from_slice(archive).unwrap();
    let mut entries = archive.entries();
    let mut files = BTreeMap::new();
    while let Some(entry) = entries.next_entry().unwrap() {
        let path = String::from_utf8(entry.file_path().as_ref().to_vec()).unwrap();
        let packed = archive
            .get_entry(entry.wayfinder())
            .unwrap()
            .data()
            .to_vec();
        let text = String::from_utf8(decompress_to_vec(&packed).unwrap()).unwrap();
        files.insert(path.split_once('/').unwrap().1.to_owned(), text);
    }
    files
}

/// The secrets that a test has planted. Each value identifies its location.
#[derive(Default)]
struct Planted(Vec<String>);

impl Planted {
    /// Plants a random-looking secret, which is distinctive enough to be found without its key.
    fn key(&mut self, place: &str) -> String {
        self.word(&format!("9-{place}-7f3A"))
    }

    /// Plants a secret that is an ordinary word.
    fn word(&mut self, word: &str) -> String {
        self.0.push(word.to_owned());
        word.to_owned()
    }

    /// Returns the planted secrets that occur in `text`, plain or in Base64.
    fn found_in(&self, text: &str) -> Vec<String> {
        let base64 = |bytes: String| {
            json!(ByteString(bytes.into_bytes()))
                .as_str()
                .unwrap()
                .to_owned()
        };
        // Whatever precedes the secret, its Base64 form has one of three alignments.
        let forms = |secret: &String| {
            let inner = |before: &str| {
                let text = base64(format!("{before}{secret}"));
                text[before.len().div_ceil(3) * 4..(before.len() + secret.len()) / 3 * 4].to_owned()
            };
            [secret.clone(), inner(""), inner("x"), inner("xx")]
        };
        let is_there = |form: &String| form.len() >= 6 && text.contains(form.as_str());
        self.0
            .iter()
            .filter(|secret| forms(secret).iter().any(is_there))
            .cloned()
            .collect()
    }
}

/// A sidecar that a third-party webhook injects into pods.
fn sidecar(planted: &mut Planted) -> Value {
    json!({
        "name": "agent", "image": "agent:1",
        "env": [{ "name": "AGENT_CONFIG", "value": planted.key("sidecar-env") }],
        "command": ["/agent", planted.key("sidecar-command")],
        "args": ["--user", "ann", planted.key("sidecar-argument")],
        "livenessProbe": { "httpGet": { "path": "/", "httpHeaders": [{ "name": "X-Key", "value": planted.key("probe") }] } },
    })
}

fn connectors(planted: &mut Planted) -> Value {
    let login = planted.key("address-login");
    json!({
        "sources": [{
            "name": "in", "connector": "http", "topic": "orders",
            "http": { "url": format!("https://hooks.example/{}", planted.key("address-path")) },
            "config": {
                "auth": { "kind": "basic", "pass": planted.word("correct horse battery staple") },
                "headers": { "X-Team": planted.key("header") },
                "list": [{ "deep": planted.key("deep") }],
                "pin": 7,
                "password": planted.word("letmein"),
            },
        }],
        "sinks": [{
            "name": "out", "connector": "http", "topics": ["orders"], "consumerGroup": "g",
            "httpSink": { "url": format!("https://ann:{login}@sink.example/"), "headers": { "Authorization": format!("Bearer {}", planted.key("bearer")) } },
        }],
    })
}

/// Plants a secret in every place that can hold one.
fn plant(sim: &Sim, planted: &mut Planted) {
    let node = sim.get("pods", "default", "rivven-x-0").unwrap()["spec"]["nodeName"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut put = |resource: &str, name: &str, change: &mut dyn FnMut(&mut Value, &mut Planted)| {
        let namespace = if resource == "nodes" { "" } else { "default" };
        sim.edit(resource, namespace, name, |object| change(object, planted));
    };
    let applied = "kubectl.kubernetes.io/last-applied-configuration";
    put(CLUSTERS, "x", &mut |cluster, planted| {
        let before = json!({ "spec": { "env": [{ "name": "LICENCE", "value": planted.key("applied-before") }] } });
        cluster["metadata"]["annotations"][applied] = json!(before.to_string());
        cluster["metadata"]["annotations"]["team.example/pager"] = json!(planted.key("annotation"));
        cluster["metadata"]["annotations"]["team.example/password"] =
            json!(planted.word("swordfish"));
        cluster["status"]["message"] = json!(format!(
            "broker 0: token={} is wrong",
            planted.word("opensesame")
        ));
    });
    put("rivvenconnects.rivven.io", "p", &mut |connect, planted| {
        let before = json!({ "spec": { "sources": [{ "connector": "x", "config": { "any": planted.key("applied-config") } }] } });
        connect["metadata"]["annotations"][applied] = json!(before.to_string());
    });
    put(TOPICS, "orders", &mut |topic, planted| {
        topic["metadata"]["labels"]["api-key"] = json!(planted.word("tangerine"));
    });
    put("pods", "rivven-x-0", &mut |pod, planted| {
        let sidecar = sidecar(planted);
        pod["spec"]["containers"]
            .as_array_mut()
            .unwrap()
            .push(sidecar);
        let injected = json!({ "name": "INJECTED", "value": planted.key("injected-env") });
        pod["spec"]["containers"][0]["env"]
            .as_array_mut()
            .unwrap()
            .push(injected);
        pod["metadata"]["annotations"]["vault.example/template"] =
            json!(planted.key("pod-annotation"));
        let volume = json!({ "name": "v", "csi": { "driver": "d", "volumeAttributes": { "objects": planted.key("volume") } } });
        pod["spec"]["volumes"].as_array_mut().unwrap().push(volume);
        let ended = json!({ "terminated": { "exitCode": 1, "message": format!("secret: {}", planted.word("bananas")) } });
        pod["status"]["containerStatuses"][0]["lastState"] = ended;
        pod["status"]["containerStatuses"][0]["restartCount"] = json!(3);
    });
    put("configmaps", "rivven-x-config", &mut |map, planted| {
        map["data"]["notes.txt"] = json!(format!(
            "the door opens with {}",
            planted.word("abracadabra")
        ));
        map["data"]["more.json"] =
            json!(json!({ "clientSecret": planted.word("grapefruit") }).to_string());
        map["binaryData"] =
            json!({ "file": ByteString(planted.word("kumquats in binary").into_bytes()) });
    });
    put("services", "rivven-x", &mut |service, planted| {
        service["metadata"]["annotations"]["dns.example/key"] =
            json!(planted.key("service-annotation"));
    });
    put("nodes", &node, &mut |node, planted| {
        node["metadata"]["annotations"]["cloud.example/join"] =
            json!(planted.key("node-annotation"));
    });
    for (name, random) in [
        ("rivven-x-auth", "9-kQ7vZx2LmW8rTb4NpYc6"),
        ("other", "9f86d081884c7d659a2feaa0c55ad015"),
    ] {
        let data = json!({ "extra": planted.word(random) });
        let labels =
            json!({ "app.kubernetes.io/managed-by": "rivven-operator", "rivven.io/cluster": "x" });
        sim.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "labels": labels }, "stringData": data }));
    }
    let about = json!({ "kind": "Pod", "name": "rivven-x-0", "namespace": "default" });
    sim.apply(json!({
        "apiVersion": "v1", "kind": "Event", "metadata": { "name": "e" }, "involvedObject": about, "type": "Warning", "reason": "BackOff",
        "message": format!("cannot pull: https://ann:{}@registry.example", planted.word("pineapple")), "lastTimestamp": "2026-01-01T00:00:00Z",
    }));
}

/// A log that leaks the secrets that the program was given, and others that occur in no object.
fn log(planted: &mut Planted) -> String {
    let given: Vec<String> = planted
        .0
        .iter()
        .filter(|secret| secret.starts_with("9-"))
        .cloned()
        .collect();
    let mut lines = vec![
        "INFO ready on 0.0.0.0:9292".to_owned(),
        "INFO it greets with pomegranate".to_owned(),
        format!("login ann password={} failed", planted.word("marmalade")),
        format!(
            r#"{{"level":"warn","apiKey":"{}"}}"#,
            planted.word("lemon curd")
        ),
        format!("> Authorization: Basic {}", planted.word("YW5uOmphbQ==")),
        format!(
            "connecting to postgres://ann:{}@db/orders",
            planted.word("rhubarb")
        ),
        format!(
            "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----",
            planted.word("MIIBVQIBADANBg")
        ),
        format!(
            "using {}",
            planted.word("ghp_16C7e42F292c6912E7710c838347Ae178B4a")
        ),
    ];
    lines.extend(given.iter().map(|secret| format!("got {secret}")));
    lines.extend(given.iter().map(|secret| {
        format!(
            "sent {}",
            json!(ByteString(format!("ann:{secret}").into_bytes()))
        )
    }));
    let stamped = lines
        .iter()
        .flat_map(|line| line.lines())
        .map(|line| format!("2026-01-01T00:00:00Z {line}"));
    stamped.collect::<Vec<_>>().join("\n") + "\n"
}

#[tokio::test(start_paused = true)]
async fn no_secret_value_appears_in_the_report() {
    let (mut world, mut planted) = (World::<Fleet>::new(1), Planted::default());
    world.start(|_| {});
    operator(&world.sim);
    let env = json!([{ "name": "LICENCE", "value": planted.key("env") }, { "name": "GREETING", "value": planted.word("pomegranate") }]);
    let annotations = json!({ "team.example/hook": planted.key("wanted-annotation") });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "env": env, "podAnnotations": annotations }),
    ));
    world.apply(topic_of_x("orders", &json!({})));
    world.apply(connect(&connectors(&mut planted)));
    crate::support::ready(&world, 1).await.unwrap();
    world.stop();
    plant(&world.sim, &mut planted);
    let terminal = Terminal::at(&world.sim);
    let lines = log(&mut planted);
    for pod in ["rivven-x-0", "rivven-operator-1", &previous("rivven-x-0")] {
        terminal.log(pod, &lines);
    }
    let output = terminal.run("report x -o r.zip");
    assert!(output.code == 0 && output.err.is_empty(), "{output:?}");
    let archive = terminal.read("r.zip");
    let files = opened(&archive);
    for (name, text) in &files {
        assert_eq!(
            planted.found_in(text),
            Vec::<String>::new(),
            "{name}:\n{text}"
        );
    }
    assert_eq!(
        planted.found_in(&String::from_utf8_lossy(&archive)),
        Vec::<String>::new()
    );
    assert_eq!(planted.found_in(&output.out), Vec::<String>::new());
    let read = world.sim.log().of(USER);
    assert!(
        read.0.iter().all(|entry| entry.key.plural != "secrets"),
        "no Secret is ever read"
    );
    assert_eq!(read.writes().0.len(), 0);

    for (file, words) in [
        ("README.txt", "rivvenclusters x.spec.env.LICENCE"),
        ("README.txt", "Could not be read: nothing"),
        ("versions.txt", "Kubernetes v1.34.0"),
        ("versions.txt", "cluster x: 0.0.22"),
        ("status.txt", "x in default"),
        (
            "events.txt",
            "Warning Pod/rivven-x-0 BackOff x1: cannot pull",
        ),
        ("objects/rivvenclusters.yaml", "replicas: 1"),
        ("objects/rivvenconnects.yaml", "connector: http"),
        ("objects/rivventopics.yaml", "name: orders"),
        ("objects/statefulsets.yaml", "RIVVEN_DATA_DIR"),
        ("objects/statefulsets.yaml", "value: /data"),
        ("objects/pods.yaml", "nodeName: node-"),
        ("objects/persistentvolumeclaims.yaml", "data-rivven-x-0"),
        ("objects/operator-pods.yaml", "rivven-operator-1"),
        ("objects/customresourcedefinitions.yaml", CLUSTERS),
        ("logs/rivven-x-0/rivven.log", "INFO ready on 0.0.0.0:9292"),
        (
            "logs/rivven-x-0/rivven.previous.log",
            "login ann password=[redacted] failed",
        ),
        ("logs/rivven-x-0/agent.log", "INFO ready"),
        ("logs/rivven-operator-1/operator.log", "INFO ready"),
    ] {
        let text = files
            .get(file)
            .unwrap_or_else(|| panic!("no {file} in {:?}", files.keys()));
        assert!(text.contains(words), "no {words:?} in {file}:\n{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn view_permission_suffices_and_unreadable_data_is_listed() {
    let world = World::<Fleet>::started();
    world.apply(released());
    crate::support::ready(&world, 1).await.unwrap();
    let terminal = Terminal::at(&world.sim);
    terminal.log("rivven-x-0", crate::terminal::NO_ANSWER);
    terminal.forbid(&[
        "/api/v1/nodes",
        "/api/v1/pods",
        "/apis/storage.k8s.io",
        "/apis/apiextensions.k8s.io",
    ]);
    let output = terminal.run("report -o r.zip");
    assert_eq!((output.code, output.err.as_str()), (0, ""));
    let readme = opened(&terminal.read("r.zip"))
        .remove("README.txt")
        .unwrap();
    let words = output.out.split_whitespace().collect::<Vec<_>>().join(" ");
    for what in [
        "nodes",
        "operator-pods",
        "storageclasses",
        "customresourcedefinitions",
        "the log of rivven-x-0/rivven",
    ] {
        assert!(
            words.contains(&format!("Not read {what}: "))
                && readme.contains(&format!("\n  {what}: ")),
            "{words}"
        );
    }
    terminal.file("mine.zip", "mine");
    let output = terminal.run("report x -o mine.zip");
    output.assert_error("the file already exists");
    assert_eq!(terminal.read("mine.zip"), b"mine");
    assert_eq!(
        terminal.run("report -n kube-system").err,
        "kubectl rivven: no RivvenCluster is in namespace kube-system\n"
    );
}

#[test]
fn the_report_includes_the_log_of_the_tls_proxy() {
    let sim = crate::status::model();
    sim.apply(cluster(&json!({ "replicas": 1 })));
    let containers = ["rivven", "tls-proxy"].map(|name| json!({ "name": name, "image": name }));
    let metadata = json!({ "name": "rivven-x-0", "labels": rivven_operator::names::labels("x") });
    sim.apply(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": { "containers": containers } }));
    let terminal = Terminal::at(&sim);
    terminal.log("rivven-x-0/tls-proxy", "handshake failed");
    terminal.run("report x -o r.zip").assert(0, &[]);
    assert!(opened(&terminal.read("r.zip"))["logs/rivven-x-0/tls-proxy.log"].contains("handshake"));
}
