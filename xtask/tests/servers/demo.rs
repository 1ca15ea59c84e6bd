//! The demo, run by a user without privileges.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::chown;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rivven_test_support::process::output;
use rivven_test_support::wait::{eventually, until};
use tempfile::TempDir;

const NOBODY: u32 = 65534;
const BROKER: &str = ".cache/rivven-operator/broker";
const PROGRAMS: &str = "xtask xtask-preflight node rivven-operator rivven-proxy rivven-wal-trimmer rivven-worker rivvend load";

/// The home of that user. It has copies of what the demo would download and compile, because the user
/// cannot read those of root.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        // The space shows that every path is quoted.
        let home = Self(TempDir::with_prefix_in("a home", "/var/tmp").unwrap());
        let script = format!(
            r#"mkdir -p .cache/rivven-operator tests && cp -r "$3/deploy" . && cp -r "$3/tests/cluster" tests
            link() {{ cp -al "$1" "$2" 2>/dev/null || cp -a "$1" "$2"; }}
            for name in {PROGRAMS}; do link "$1/$name" .; done
            for name in bin broker; do link "$2/$name" .cache/rivven-operator; done"#
        );
        output(
            Command::new("sh")
                .args(["-euc", &script, "sh"])
                .arg(Path::new(env!("CARGO_BIN_EXE_xtask")).parent().unwrap())
                .arg(xtask_preflight::cache().unwrap())
                .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
                .current_dir(&home.0),
        );
        for folder in ["", ".cache/rivven-operator"] {
            chown(home.path(folder), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        home
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn state(&self) -> PathBuf {
        self.path(".cache/rivven-operator/demo")
    }

    fn shell(&self, commands: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-euc", commands]).uid(NOBODY).gid(NOBODY);
        shell.current_dir(&self.0).env_clear().env(
            "PATH",
            format!("{}:/usr/bin:/bin", self.path("bin").display()),
        );
        shell.envs([("HOME", self.0.path()), ("RIVVEN_PROGRAMS", self.0.path())]);
        // The cache has Kubernetes. If the demo overlooks that, it must not download it.
        shell.envs(
            ["RIVVEN_KUBERNETES_MIRROR", "RIVVEN_ETCD_MIRROR"]
                .map(|name| (name, "file:///dev/null")),
        );
        shell
    }

    /// The folders in `/proc` of the processes that run a program in this path.
    fn processes(&self, path: &str) -> Vec<PathBuf> {
        let all = fs::read_dir("/proc").unwrap().map(|it| it.unwrap().path());
        all.filter(|it| {
            fs::read_link(it.join("exe")).is_ok_and(|it| it.starts_with(self.path(path)))
        })
        .collect()
    }

    /// Removes the released broker, and adds a `cargo` whose compiler never finishes building it.
    fn with_endless_build(self) -> Self {
        fs::remove_dir_all(self.path(BROKER)).unwrap();
        output(&mut self.shell(
            r"mkdir bin && cp /bin/sleep bin/rustc
            printf '#!/bin/sh\nrustc 900 & wait\n' >bin/cargo && chmod +x bin/cargo",
        ));
        self
    }

    fn is_clean(&self) -> bool {
        self.processes("").is_empty() && !self.state().exists()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = self.shell("./xtask down").output();
    }
}

#[tokio::test]
async fn it_runs_without_root_on_loopback_and_keeps_records_after_a_kill() {
    let home = Home::new();
    let printed = output(&mut home.shell("./xtask-preflight demo"));
    println!("{printed}");
    assert!(printed.starts_with("Pods run as processes") && printed.contains(r#": "hello""#));
    let mut rest = printed.as_str();
    for part in [
        "a fourth broker joins",
        "StorageShrinkRefused",
        "no connection broke, and no record was lost or stored twice",
        "order_id",
        " acknowledged, 0 lost",
    ] {
        (_, rest) = rest.split_once(part).expect(part);
    }

    let exports = printed.lines().find(|line| line.contains("export "));
    let exchange = r#"./rivven-operator exchange --topic orders \
        --broker "$(cat .cache/rivven-operator/demo/addresses/default/rivven-quickstart-0/9292)""#;
    output(&mut home.shell(&format!(
        "{}
        kubectl apply -f deploy/samples/quickstart.yaml
        kubectl wait rivventopic/orders --for=condition=Ready --timeout=2m
        {exchange} --text before-the-kill",
        exports.unwrap()
    )));

    let listeners = output(Command::new("ss").args(["-Hltunp"]));
    let ids = home.processes("").into_iter();
    let ids: Vec<_> = ids
        .map(|it| format!("pid={},", it.file_name().unwrap().display()))
        .collect();
    let ours = listeners
        .lines()
        .filter(|line| ids.iter().any(|id| line.contains(id)));
    let addresses: Vec<_> = ours
        .filter_map(|line| line.split_whitespace().nth(4))
        .collect();
    assert!(
        addresses.len() >= 5 && addresses.iter().all(|it| it.starts_with("127.")),
        "{addresses:?}"
    );

    // Without this marker, the broker would replay its log, and the replayed records would hide the others.
    let volumes = fs::read_dir(home.state().join("volumes")).unwrap();
    let markers: Vec<_> = volumes
        .map(|it| it.unwrap().path().join("wal/.last_replayed_lsn"))
        .filter(|marker| marker.exists())
        .collect();
    for marker in &markers {
        fs::remove_file(marker).unwrap();
    }
    let killed = home.processes(BROKER);
    output(&mut home.shell(&format!(
        "kill -9 {}",
        killed[0].file_name().unwrap().display()
    )));
    eventually("a new broker", async || {
        !home.processes(BROKER).iter().all(|it| killed.contains(it))
    })
    .await;
    let restored: Vec<_> = markers.iter().flat_map(fs::read_to_string).collect();
    assert_eq!(restored, [u64::MAX.to_string()]);
    let read = until("an answer", async || {
        let read = home.shell(&format!("{exchange} --read")).output().unwrap();
        read.status.success().then_some(read.stdout)
    });
    assert_eq!(
        String::from_utf8(read.await).unwrap(),
        "offset 0: \"before-the-kill\"\n"
    );

    output(&mut home.shell("./xtask-preflight down"));
    assert!(home.is_clean());
}

#[tokio::test]
async fn phases_appear_while_the_released_broker_builds_and_ctrl_c_leaves_nothing() {
    let home = Home::new().with_endless_build();
    // A test that was started in the background would pass on that the signal is ignored.
    let mut demo =
        home.shell("exec env --default-signal=INT ./xtask-preflight demo --pods processes");
    let mut demo = demo
        .process_group(0)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("AsWanted")));
    let compiler = fs::read_to_string(home.processes("bin/rustc")[0].join("stat")).unwrap();
    assert_eq!(compiler.split(' ').nth(18), Some("19"), "its nice value");
    // A terminal sends the signal to the whole process group.
    output(&mut home.shell(&format!("kill -INT -{}", demo.id())));
    assert_eq!(demo.wait().unwrap().signal(), Some(2));
    eventually("the removal", async || home.is_clean()).await;
}
