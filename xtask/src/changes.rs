//! Says what a task will install and change on this machine, before it does so.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::{debian, paths};

/// `packages` are those that the task needs besides the cluster's.
pub(crate) fn announce(cluster: Cluster, packages: &[&str]) -> Result<()> {
    let (name, cache) = (cluster.name(), paths::cache()?);
    println!("This task changes the machine as follows:");
    let missing = debian::missing(&[debian::FOR_CLUSTER, packages].concat());
    if !missing.is_empty() {
        println!(
            "- It installs these Debian packages and their dependencies: {}.",
            missing.join(", ")
        );
    }
    println!(
        "- It keeps tools in {}, and builds in target/ and in the caches of cargo and Go.",
        cache.display()
    );
    println!("- It loads the kernel modules for containers, bridges, NAT and XFS.");
    println!(
        "- It runs Kubernetes with the network namespace {}, the link rv-{name} ({}.0/24), cgroups, mounts and loop devices.",
        cluster.network(),
        xtask_preflight::subnet(name)
    );
    if cluster == Cluster::Test {
        println!("  Meanwhile, fs.inotify.max_user_instances is at least 1024.");
    }
    println!(
        "  `cargo xtask down` removes these. Your Docker, PostgreSQL and kubeconfig stay as they are.\n"
    );
    Ok(())
}
