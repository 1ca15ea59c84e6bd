//! What a task needs of the machine and cannot install, and how to provide it.

use std::net::Ipv4Addr;

use crate::machine::Machine;

const GIB: u64 = 1 << 30;
/// The minor version in `tests/cluster/modules/kubernetes/go.mod`.
const GO: u32 = 26;
/// The kernel options for containers, Services and volumes.
const KERNEL_OPTIONS: [&str; 9] = [
    "NET_NS",
    "VETH",
    "BRIDGE",
    "BRIDGE_NETFILTER",
    "NF_CONNTRACK",
    "NF_NAT",
    "OVERLAY_FS",
    "BLK_DEV_LOOP",
    "XFS_FS",
];
const CONTROLLERS: [&str; 4] = ["cpu", "cpuset", "memory", "pids"];
/// `CAP_NET_ADMIN` and `CAP_SYS_ADMIN`.
const CAPABILITIES: u64 = 1 << 12 | 1 << 21;
/// The path of a Unix socket has at most 107 bytes, and the kubelet's sockets are deep in the cache.
const MAX_CACHE_PATH: usize = 60;
const OTHER_CACHE: &str = "export XDG_CACHE_HOME=/var/cache    # or another folder on ext4 or XFS";
const OTHER_MACHINE: &str =
    "cargo xtask demo && cargo test    # these need neither root nor Debian";

/// The tasks that start a local Kubernetes, grouped by what they need.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Task {
    /// The demo whose pods are processes.
    DemoWithoutRoot,
    /// The demo with containers.
    Demo,
    /// The tests with servers and Kubernetes.
    Test,
}

impl Task {
    /// Returns `None` if these arguments of `cargo xtask` need no check.
    pub fn of(args: &[&str]) -> Option<Self> {
        if args
            .iter()
            .any(|arg| ["help", "--help", "-h"].contains(arg))
        {
            return None;
        }
        let needs_containers = |arg: &&str| *arg == "--pipeline" || arg.ends_with("containers");
        match args {
            ["--kubernetes", _, rest @ ..] => Self::of(rest),
            [option, rest @ ..] if option.starts_with('-') => Self::of(rest),
            ["up", rest @ ..] if rest.contains(&"test") || rest.contains(&"--name=test") => {
                Some(Self::Test)
            }
            ["demo", rest @ ..] if !rest.iter().any(needs_containers) => {
                // Without `--pods`, the demo chooses a form that this machine can run.
                rest.iter()
                    .any(|arg| arg.ends_with("processes"))
                    .then_some(Self::DemoWithoutRoot)
            }
            ["demo" | "up", ..] => Some(Self::Demo),
            // What a single test needs is checked when it has been found.
            ["test", first, ..] if *first == "--list" || !first.starts_with('-') => None,
            ["check-release", "--show"] => None,
            ["test" | "check-release" | "e2e" | "soak" | "measure", ..] => Some(Self::Test),
            _ => None,
        }
    }

    const fn cluster(self) -> &'static str {
        match self {
            Self::DemoWithoutRoot | Self::Demo => "demo",
            Self::Test => "test",
        }
    }

    /// The available memory, and the free disk space with empty caches, in GiB. On two cores, a run of
    /// `.ci/run` took 2.4 GiB of the available memory at its peak.
    const fn memory_and_disk(self) -> (u64, u64) {
        match self {
            Self::DemoWithoutRoot => (3, 6),
            Self::Demo => (3, 12),
            Self::Test => (4, 25),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) cause: String,
    /// A shell command.
    pub(crate) fix: String,
}

#[derive(Default)]
struct Problems(Vec<Problem>);

impl Problems {
    fn add(&mut self, cause: impl Into<String>, fix: impl Into<String>) {
        self.0.push(Problem {
            cause: cause.into(),
            fix: fix.into(),
        });
    }
}

/// Returns everything that keeps the task from running. A fact that is unknown is not a problem.
pub(crate) fn check(task: Task, machine: &Machine) -> Vec<Problem> {
    let mut problems = Problems::default();
    if task == Task::DemoWithoutRoot {
        if !machine.platform.starts_with("linux ") {
            problems.add(
                "A local Kubernetes needs Linux.",
                "cargo xtask demo --model",
            );
        }
        toolchains(task, machine, &mut problems);
        memory(task, machine, &mut problems);
        disk(task, machine, &mut problems);
        return problems.0;
    }
    if machine.platform != "linux x86_64" || !machine.programs.contains(&"apt-get") {
        problems.add(
            "The local Kubernetes needs Debian or Ubuntu on x86-64.",
            OTHER_MACHINE,
        );
        return problems.0;
    }
    user(machine, &mut problems);
    toolchains(task, machine, &mut problems);
    kernel(machine, &mut problems);
    memory(task, machine, &mut problems);
    disk(task, machine, &mut problems);
    let subnet = crate::subnet(task.cluster());
    network(task, &subnet, &machine.routes, &mut problems);
    problems.0
}

/// The first word after `name` in a file of `/proc`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
}

fn user(machine: &Machine, problems: &mut Problems) {
    let capabilities =
        field(&machine.process, "CapEff:").and_then(|hex| u64::from_str_radix(hex, 16).ok());
    if field(&machine.process, "Uid:").is_some_and(|id| id != "0") {
        problems.add(
            "Only root can install packages and start containers.",
            r#"sudo env "PATH=$PATH" "RUSTUP_HOME=$(rustup show home)" bash    # then run the task again"#,
        );
    } else if capabilities.is_some_and(|has| has & CAPABILITIES != CAPABILITIES) {
        problems.add(
            "Root may not create mounts and networks here, as in an unprivileged container.",
            OTHER_MACHINE,
        );
    }
}

fn toolchains(task: Task, machine: &Machine, problems: &mut Problems) {
    if !machine.needs_compilers {
        return;
    }
    let has = |program| machine.programs.contains(&program);
    if task == Task::Test && !(has("clippy-driver") && has("rustfmt")) {
        problems.add(
            "Clippy or rustfmt is missing.",
            "rustup component add clippy rustfmt",
        );
    }
    let minor = machine
        .go_version
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|number| number.parse().ok())
        .nth(1);
    if minor >= Some(GO) || has("micromamba") && machine.platform.ends_with("x86_64") {
        return;
    }
    if task == Task::DemoWithoutRoot {
        if !has("curl") && !has("wget") {
            problems.add(
                "Kubernetes cannot be downloaded, because neither curl nor wget is on the PATH.",
                "sudo apt-get install curl    # or the same with your package manager",
            );
        }
    } else {
        problems.add(
            format!("Neither micromamba nor Go 1.{GO} is on the PATH. The first installs Helm and CoreDNS in seconds, and the second compiles them."),
            format!(r#"mkdir -p ~/go1.{GO} && wget -O- https://go.dev/dl/go1.{GO}.0.linux-amd64.tar.gz | tar -xzC ~/go1.{GO} && export PATH="$HOME/go1.{GO}/go/bin:$PATH""#),
        );
    }
}

fn kernel(machine: &Machine, problems: &mut Problems) {
    let is_missing =
        |option: &&str| match field(&machine.kernel_config, &format!("CONFIG_{option}=")) {
            Some("m") => !machine.has_kernel_modules,
            Some(_) => false,
            None => !machine.kernel_config.is_empty(),
        };
    let missing: Vec<_> = KERNEL_OPTIONS.into_iter().filter(is_missing).collect();
    if !missing.is_empty() {
        problems.add(
            format!(
                "The running kernel lacks these features or their modules: {}.",
                missing.join(", ")
            ),
            "apt-get install linux-image-generic    # then reboot",
        );
    }
    let is_missing = |name: &&str| !machine.controllers.iter().any(|enabled| enabled == name);
    let missing: Vec<_> = CONTROLLERS.into_iter().filter(is_missing).collect();
    if !missing.is_empty() {
        problems.add(
            format!(
                "These cgroup controllers are disabled: {}.",
                missing.join(", ")
            ),
            "editor /etc/default/grub && update-grub    # remove cgroup_disable, then reboot",
        );
    }
}

fn memory(task: Task, machine: &Machine, problems: &mut Problems) {
    let (needed, _) = task.memory_and_disk();
    let available = field(&machine.memory, "MemAvailable:").and_then(|kib| kib.parse::<u64>().ok());
    if let Some(kib) = available.filter(|kib| kib * 1024 < needed * GIB) {
        problems.add(
            format!("The task needs {needed} GiB of memory, and {} MiB are available.", kib / 1024),
            "cargo xtask down    # if a local cluster runs; otherwise end other programs, or add memory",
        );
    }
}

fn disk(task: Task, machine: &Machine, problems: &mut Problems) {
    /// For images, volumes and a rebuild of the workspace.
    const WITH_FULL_CACHES: u64 = 6;
    let Some(cache) = &machine.cache else {
        return problems.add(
            "Neither XDG_CACHE_HOME nor HOME is an absolute path.",
            OTHER_CACHE,
        );
    };
    let path = cache.path.to_string_lossy();
    let needed = if cache.has_builds {
        WITH_FULL_CACHES
    } else {
        task.memory_and_disk().1
    };
    if let Some(free) = cache.free_bytes.filter(|free| *free < needed * GIB) {
        problems.add(
            format!(
                "The task needs {needed} GiB in {path}, and {} MiB are free.",
                free >> 20
            ),
            "export XDG_CACHE_HOME=FOLDER    # on a disk with more space",
        );
    }
    if task == Task::DemoWithoutRoot {
        return;
    }
    if ["overlay", "nfs", "nfs4", "ecryptfs", "9p"].contains(&cache.file_system.as_str()) {
        problems.add(
            format!(
                "{path} is on {}, which cannot hold the files of containers.",
                cache.file_system
            ),
            OTHER_CACHE,
        );
    }
    let is_plain = |c: char| c.is_alphanumeric() || "/._-@+".contains(c);
    if path.len() > MAX_CACHE_PATH || !path.chars().all(is_plain) {
        problems.add(
            format!("Sockets and mounts need a cache path of at most {MAX_CACHE_PATH} bytes without spaces or special characters, unlike {path}."),
            OTHER_CACHE,
        );
    }
}

fn network(task: Task, subnet: &str, routes: &str, problems: &mut Problems) {
    const FIX: &str =
        "export RIVVEN_NETWORK=172.29    # the first two octets of an unused private network";
    let address = format!("{subnet}.0").parse::<Ipv4Addr>().ok();
    let Some(address) = address
        .filter(|address| address.is_private() && !matches!(address.octets(), [10, 96 | 244, ..]))
    else {
        return problems.add(
            "RIVVEN_NETWORK must be two octets of a private network, other than 10.96 (Services) and 10.244 (pods).",
            FIX,
        );
    };
    let own_link = format!("rv-{}", task.cluster());
    let overlap = routes.lines().find_map(|route| {
        let columns: Vec<_> = route.split_whitespace().collect();
        let number = |column: usize| {
            u32::from_str_radix(columns.get(column)?, 16)
                .ok()
                .map(u32::from_be)
        };
        let (destination, mask) = (number(1)?, number(7)?);
        // VPNs replace the default route by two halves, which do not claim any subnet either.
        let is_default = mask.count_ones() < 8;
        let overlaps = ((destination ^ address.to_bits()) & mask) >> 8 == 0;
        (overlaps && !is_default && columns[0] != own_link).then(|| {
            format!(
                "{}/{} on {}",
                Ipv4Addr::from(destination),
                mask.count_ones(),
                columns[0]
            )
        })
    });
    if let Some(route) = overlap {
        problems.add(
            format!("The cluster's subnet {address}/24 overlaps the route {route}."),
            FIX,
        );
    }
}

#[cfg(test)]
mod tests;
