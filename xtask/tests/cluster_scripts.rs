//! Tests the parts of the local Kubernetes' scripts that run without a cluster.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

/// Runs commands after `lib.sh`.
fn with_library(commands: &str, state: &Path) -> Output {
    Command::new("timeout")
        .args(["2m", "bash", "-c", &format!(". \"$0\"; {commands}")])
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cluster/lib.sh"))
        .envs([
            ("RIVVEN_CLUSTER", "this"),
            ("RIVVEN_BIN", "/none"),
            ("RIVVEN_SUBNET", "none"),
        ])
        .env("RIVVEN_STATE", state)
        .output()
        .unwrap()
}

#[test]
fn a_node_gets_a_cgroup_with_the_kubelets_controllers_on_cgroup_v2() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cgroup2");
    let _ = fs::remove_dir_all(&root);
    fs::create_dir_all(&root).unwrap();
    fs::write(
        root.join("cgroup.controllers"),
        "cpuset cpu io memory pids rdma\n",
    )
    .unwrap();
    let created = with_library(r#"create_cgroup node "$STATE""#, &root);
    assert!(created.status.success(), "{created:?}");
    for group in ["", "node"] {
        let enabled = fs::read_to_string(root.join(group).join("cgroup.subtree_control")).unwrap();
        assert_eq!(enabled, "+cpuset +cpu +memory +pids\n");
    }
}

#[test]
fn a_wait_ends_with_the_log_of_a_server_that_has_exited() {
    const COMMANDS: &str = r#"mkdir -p "$STATE"/{run,log} && cd "$STATE"
        echo $$ >run/etcd.pid
        echo "no cgroup" >log/kubelet.log & echo $! >run/kubelet.pid
        await "a node" false"#;
    let waited = with_library(
        COMMANDS,
        &Path::new(env!("CARGO_TARGET_TMPDIR")).join("exited"),
    );
    let error = String::from_utf8_lossy(&waited.stderr);
    assert_eq!(waited.status.code(), Some(1), "{error}");
    assert!(
        error.contains("kubelet has exited") && error.ends_with("no cgroup\n"),
        "{error}"
    );
}

#[test]
fn only_processes_in_containers_of_the_test_cluster_are_killed() {
    let groups = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cgroup");
    // The kernel lists a process from another PID namespace as 0. Killing PID 0 would signal the
    // script's own process group.
    for (group, processes) in [
        ("rivven-this-1/pods/a", "0\n41\n"),
        ("rivven-this-2", "1\n42\n"),
        ("rivven-other-1", "43\n"),
    ] {
        let group = groups.join("memory").join(group);
        fs::create_dir_all(&group).unwrap();
        fs::write(group.join("cgroup.procs"), processes).unwrap();
    }
    let listed = with_library("contained \"$STATE\"", &groups);
    assert_eq!(
        String::from_utf8_lossy(&listed.stdout),
        "41\n42\n",
        "{}",
        String::from_utf8_lossy(&listed.stderr)
    );
}
