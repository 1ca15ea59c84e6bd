use super::*;
use crate::machine::Cache;

fn debian() -> Machine {
    Machine {
        platform: "linux x86_64".to_owned(),
        process: "Uid:\t0\t0\t0\t0\nCapEff:\t000001ffffffffff\n".to_owned(),
        memory: "MemTotal: 16000000 kB\nMemAvailable:   15000000 kB\n".to_owned(),
        routes: String::new(),
        kernel_config: KERNEL_OPTIONS
            .map(|option| format!("CONFIG_{option}=m\n"))
            .concat(),
        has_kernel_modules: true,
        controllers: CONTROLLERS.map(str::to_owned).into(),
        programs: vec!["apt-get", "clippy-driver", "rustfmt"],
        go_version: "go1.26.8\n".to_owned(),
        needs_compilers: true,
        cache: Some(Cache {
            path: "/var/cache/rivven-operator".into(),
            has_builds: false,
            file_system: "ext4".to_owned(),
            free_bytes: Some(100 * GIB),
        }),
    }
}

fn assert_reports(task: Task, machine: &Machine, causes: &[&str]) {
    let problems = check(task, machine);
    assert_eq!(problems.len(), causes.len(), "{problems:#?}");
    for (problem, cause) in problems.iter().zip(causes) {
        assert!(problem.cause.contains(cause), "{problem:?} lacks {cause}");
    }
}

#[test]
fn debian_without_micromamba_passes() {
    assert_reports(Task::Demo, &debian(), &[]);
    assert_reports(Task::Test, &debian(), &[]);
}

#[test]
fn all_problems_are_listed_at_once() {
    let machine = Machine {
        process: "Uid:\t1000\t1000\n".to_owned(),
        memory: "MemAvailable: 1048576 kB".to_owned(),
        kernel_config: debian().kernel_config.replace("CONFIG_BRIDGE=m", ""),
        controllers: ["cpu", "cpuset", "pids"].map(str::to_owned).into(),
        programs: vec!["apt-get"],
        go_version: "go1.19.8".to_owned(),
        cache: Some(Cache {
            path: "/home/Ada Lovelace/.cache".into(),
            has_builds: false,
            file_system: "nfs4".to_owned(),
            free_bytes: Some(2 * GIB),
        }),
        ..debian()
    };
    let causes = [
        "root",
        "Clippy",
        "Go 1.",
        ": BRIDGE.",
        ": memory.",
        "1024 MiB",
        "2048 MiB",
        "nfs4",
        "spaces",
    ];
    assert_reports(Task::Test, &machine, &causes);
}

#[test]
fn containers_and_other_systems_are_refused() {
    let container = Machine {
        process: "Uid:\t0\nCapEff:\t00000000a80425fb\n".to_owned(),
        has_kernel_modules: false,
        ..debian()
    };
    assert_reports(Task::Demo, &container, &["container", "XFS_FS"]);
    assert_reports(Task::Demo, &Machine::default(), &["Debian or Ubuntu"]);
}

#[test]
fn the_demo_without_root_runs_on_any_linux() {
    let laptop = Machine {
        platform: "linux aarch64".to_owned(),
        process: "Uid:\t1000\n".to_owned(),
        programs: vec!["curl"],
        needs_compilers: true,
        cache: Some(Cache {
            path: "/home/Ada Lovelace/.cache".into(),
            file_system: "overlay".to_owned(),
            ..debian().cache.unwrap()
        }),
        ..Machine::default()
    };
    assert_reports(Task::DemoWithoutRoot, &laptop, &[]);
    assert_reports(Task::Demo, &laptop, &["Debian or Ubuntu"]);
    let without_curl = Machine {
        programs: vec!["micromamba"],
        ..laptop
    };
    assert_reports(Task::DemoWithoutRoot, &without_curl, &["curl"]);
    let mac = Machine {
        platform: "macos aarch64".to_owned(),
        ..debian()
    };
    assert_reports(Task::DemoWithoutRoot, &mac, &["needs Linux"]);
}

#[test]
fn no_task_needs_go_beside_micromamba() {
    for (task, missing) in [
        (Task::DemoWithoutRoot, "curl"),
        (Task::Demo, "Go 1."),
        (Task::Test, "Go 1."),
    ] {
        let mut machine = debian();
        machine.go_version.clear();
        assert_reports(task, &machine, &[missing]);
        machine.programs.push("micromamba");
        assert_reports(task, &machine, &[]);
    }
    let module = include_str!("../../../../tests/cluster/modules/kubernetes/go.mod");
    assert!(module.contains(&format!("\ngo 1.{GO}\n")));
}

#[test]
fn a_subnet_must_be_private_and_unused() {
    for (subnet, link, destination, mask, is_refused) in [
        ("10.251.1", "eth0", "00000000", "00000000", false),
        ("10.251.1", "tun0", "00000000", "00000080", false),
        ("10.251.1", "rv-demo", "0001FB0A", "00FFFFFF", false),
        ("10.251.1", "rv-test", "0002FB0A", "00FFFFFF", false),
        ("10.251.1", "tun0", "0000000A", "000000FF", true),
        ("10.251.1", "eth1", "8001FB0A", "80FFFFFF", true),
        ("172.29.1", "tun0", "0000000A", "000000FF", false),
        ("10.244.1", "eth0", "00000000", "00000000", true),
        ("203.0.1", "eth0", "00000000", "00000000", true),
        ("10.0.0.0/8.1", "eth0", "00000000", "00000000", true),
    ] {
        let routes =
            format!("Iface\tDestination\n{link}\t{destination}\t00000000\t0001\t0\t0\t0\t{mask}\n");
        let mut problems = Problems::default();
        network(Task::Demo, subnet, &routes, &mut problems);
        assert_eq!(!problems.0.is_empty(), is_refused, "{subnet} with {routes}");
    }
}

#[test]
fn only_tasks_that_start_a_cluster_are_checked() {
    for (line, task) in [
        ("demo --pipeline", Some(Task::Demo)),
        ("--kubernetes newest test", Some(Task::Test)),
        ("--kubernetes=newest up", Some(Task::Demo)),
        ("up --name test", Some(Task::Test)),
        ("down --name test", None),
        ("test --help", None),
        ("generate", None),
        ("demo", None),
        ("demo --model", None),
        ("demo --pods processes", Some(Task::DemoWithoutRoot)),
        ("demo --pods containers", Some(Task::Demo)),
        ("test --long model", Some(Task::Test)),
        ("test rollout::", None),
    ] {
        assert_eq!(
            Task::of(&line.split(' ').collect::<Vec<_>>()),
            task,
            "{line}"
        );
    }
}
