//! `kubectl rivven check`: a checklist of what a cluster needs for production.

mod point;
mod recovery;
mod seen;
mod volumes;
mod workers;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitCode;

use anstyle::Style;
use k8s_openapi::api::core::v1::Container;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use rivven_fsm::retention::Scope;
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::api::ReclaimPolicy;
use rivven_operator::names;

use self::point::{Mark, Point};
use self::seen::Seen;
use self::workers::Workers;
use crate::args::ClusterArgs;
use crate::server::{Error, Server, Target, typed};
use crate::text::{plain, print, width, wrapped};
use crate::{backup, brokers};

/// A volume fails the check when its usage reaches this percentage.
const FULL: u32 = 80;

/// Runs the command. Exit code 0: no check failed; 1: a check failed; 2: unknown.
pub async fn run(args: &ClusterArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = args.name(&server).await?;
    let seen = look(&server, &name).await?;
    let groups = [
        availability,
        storage,
        security,
        guests,
        disabled_protections,
        operation,
        pipelines,
        recovery::points,
    ];
    let points: Vec<Point> = groups.iter().flat_map(|group| group(&seen)).collect();
    let count = |mark| points.iter().filter(|point| point.mark == mark).count();
    let strong = Style::new().bold();
    let mut text = format!(
        "{strong}{}{strong:#} in {}: {} done, {} open, {} to check yourself\n\n",
        plain(&name),
        plain(&server.namespace),
        count(Mark::Done),
        count(Mark::Open),
        count(Mark::Unseen),
    );
    if seen.has_newer_spec() {
        text.push_str(&wrapped(
            "",
            "The newest spec is not in force: the last accepted spec is checked.",
            width(),
        ));
        text.push('\n');
    }
    for point in &points {
        let (mark, style) = match point.mark {
            Mark::Done => ("[x]", Style::new()),
            Mark::Open => ("[ ]", strong),
            Mark::Unseen => ("[?]", Style::new()),
        };
        let title = wrapped(&format!("{mark} "), &point.what, width());
        let _ = writeln!(text, "{style}{}{style:#}", title.trim_end());
        if point.mark != Mark::Done {
            text.push_str(&wrapped("    → ", &plain(&point.advice), width()));
        }
    }
    text.push_str(&left_out(&seen));
    print(&text)?;
    Ok(ExitCode::from(u8::from(count(Mark::Open) > 0)))
}

async fn look(server: &Server, name: &str) -> Result<Seen, Error> {
    let cluster = typed(&server.cluster(name).await?)?;
    let accepted = server.accepted(&cluster).await?;
    let pods = brokers::pods(server, Some(&server.namespace), Some(name)).await?;
    let policies = server.api::<NetworkPolicy>();
    let fenced = policies
        .get_opt(&names::network_policy(name))
        .await?
        .is_some();
    // A narrow role may not cover backups.
    let backups = backup::of_cluster(server, name).await.unwrap_or_default();
    let reported = brokers::zones(server, &pods).await;
    let are_known = pods
        .iter()
        .filter_map(brokers::node)
        .all(|node| reported.contains_key(node));
    let zones = are_known.then(|| reported.into_values().flatten().collect());
    let spec = accepted.as_ref().unwrap_or(&cluster.spec);
    let not_retained = volumes::not_retained(server, name, spec.replicas).await;
    let workers = Workers::of(server, &cluster, &spec.allowed_namespaces).await;
    Ok(Seen {
        cluster,
        accepted,
        pods,
        fenced,
        backups,
        workers,
        zones,
        not_retained,
    })
}

fn left_out(seen: &Seen) -> String {
    if seen.capabilities().clustering {
        return String::new();
    }
    let line = format!(
        "Left out, because Rivven {} lacks them: several brokers and zones.",
        plain(seen.spec().release())
    );
    format!("\n{}", wrapped("", &line, width()))
}

fn availability(seen: &Seen) -> Vec<Point> {
    let status = seen.cluster.status.as_ref();
    let ready = status.and_then(|status| status.ready_replicas).unwrap_or(0);
    let see_why = format!(
        "See why not: kubectl rivven status {}",
        seen.cluster.name_any()
    );
    if !seen.capabilities().clustering {
        return vec![Point::new("The broker is ready", ready > 0, see_why)];
    }
    let advice = if seen.spec().replicas < 3 {
        "Set replicas to 3 or more."
    } else {
        &see_why
    };
    let nodes = seen.nodes();
    let any_runs = !nodes.is_empty();
    vec![
        Point::new("Three brokers or more are ready", ready >= 3, advice),
        match &seen.zones {
            Some(zones) => Point::new(
                "Brokers are in different zones",
                zones.len() > 1,
                "They are all in one zone, or their nodes have no zone label. Add nodes in other zones, and check affinity and nodeSelector.",
            ),
            None => Point::unseen("Brokers are in different zones", "You have no permission to read nodes: ask an administrator."),
        }
        .of_brokers(any_runs),
        Point::new(
            "Each broker has a node of its own",
            nodes.iter().collect::<BTreeSet<_>>().len() == nodes.len(),
            "Some share a node. Add nodes, or require it with affinity.podAntiAffinity.",
        )
        .of_brokers(any_runs),
    ]
}

fn storage(seen: &Seen) -> Vec<Point> {
    vec![
        room(seen),
        Point::unseen(
            "The volumes are fast enough",
            "Compare the throughput of their storage class with your write load.",
        ),
        retained(seen),
        expiry(seen),
    ]
}

fn expiry(seen: &Seen) -> Point {
    const WHAT: &str = "Expired records are deleted";
    let by_broker = seen.capabilities().retention;
    let enforced = seen
        .condition(ConditionType::RetentionEnforced)
        .map(|(holds, _)| holds);
    let unmanaged = seen.workers.reports(Reason::TopicNeverExpires);
    let is_partial =
        !by_broker && seen.cluster.retention_scope(seen.spec()) == Some(Scope::Managed);
    match enforced.or(by_broker.then_some(true)) {
        None => Point::unseen(
            WHAT,
            "The operator has not reported this yet: check again later.",
        ),
        // Only the user knows whether these topics are meant to keep their records.
        Some(true) if !unmanaged.is_empty() => Point::unseen(WHAT, unmanaged.join(" ")),
        Some(true) if is_partial => Point::new(
            format!("{WHAT}, but only in topics that have a RivvenTopic"),
            true,
            "",
        ),
        Some(enforced) => Point::new(
            WHAT,
            enforced,
            "See the condition RetentionEnforced. Unless the operator deletes them, the volumes of this version fill up.",
        ),
    }
}

/// Checks the reclaim policies of the cluster and of its volumes.
fn retained(seen: &Seen) -> Point {
    const WHAT: &str = "Volumes outlive the cluster and its namespace";
    // Deletion follows the newest spec, even if the operator refused that spec.
    if seen.cluster.spec.storage.reclaim_policy != ReclaimPolicy::Retain {
        return Point::new(WHAT, false, "Set storage.reclaimPolicy to Retain.");
    }
    let Some(volumes) = &seen.not_retained else {
        return Point::unseen(
            WHAT,
            "The PersistentVolumes are not bound yet, or you may not read them. Check that their reclaim policy is Retain.",
        );
    };
    let advice = format!(
        r#"Deleting the namespace or a claim would delete the records. Run: kubectl patch pv {} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"#,
        volumes.join(" ")
    );
    Point::new(WHAT, volumes.is_empty(), advice)
}

/// Checks how full the volumes are.
fn room(seen: &Seen) -> Point {
    const WHAT: &str = "The volumes have room";
    const ENLARGE: &str = "Raise storage.size, or keep fewer records.";
    let brokers = seen
        .cluster
        .status
        .iter()
        .flat_map(|status| &status.brokers);
    let figures: Vec<Option<(u32, String)>> = brokers
        .map(|broker| {
            let volume = broker.volume.as_ref()?;
            let percent = volume.used.as_ref()?.strip_suffix('%')?.parse().ok()?;
            let capacity = plain(volume.capacity.as_ref()?);
            Some((
                percent,
                format!("broker {} uses {percent}% of {capacity}", broker.ordinal),
            ))
        })
        .collect();
    let known: Vec<&str> = figures
        .iter()
        .flatten()
        .map(|(_, text)| text.as_str())
        .collect();
    let what = if known.is_empty() {
        WHAT.to_owned()
    } else {
        format!("{WHAT}: {}", known.join(", "))
    };
    let is_full = figures
        .iter()
        .flatten()
        .any(|(percent, _)| *percent >= FULL);
    match seen.condition(ConditionType::VolumesFilling) {
        Some((true, message)) => Point::new(what, false, format!("{message}. {ENLARGE}")),
        _ if is_full || !known.is_empty() && known.len() == figures.len() => {
            Point::new(what, !is_full, ENLARGE)
        }
        _ => Point::unseen(
            what,
            "The operator reports how full they are if the broker has the proxy, or if its chart has volumeFigures.enabled.",
        ),
    }
}

fn security(seen: &Seen) -> Vec<Point> {
    let (spec, accepted, able) = (seen.spec(), seen.accepted.as_ref(), seen.capabilities());
    let encrypt = if able.clustering {
        "Set tls.enabled; this version needs a new cluster for that."
    } else {
        "Set tls.enabled. `kubectl rivven plan -f FILE` names the clients that must change."
    };
    let clients = if able.auth {
        Point::new("Clients log in", spec.auth.enabled, "Set auth.enabled.")
    } else {
        Point::new(
            "Clients log in or present a certificate",
            spec.authenticates_clients(),
            "Set auth.enabled, and auth.mode to Audit and later to Enforce. Or, with TLS on, set tls.clientCaSecretName.",
        )
    };
    vec![
        Point::new("All traffic is encrypted", spec.tls.enabled, encrypt).of(accepted),
        clients.of(accepted),
        Point::new(
            "A NetworkPolicy protects the brokers",
            spec.network_policy.enabled && seen.fenced,
            "Set networkPolicy.enabled.",
        )
        .of(accepted),
    ]
}

/// A guest without a limit of stored bytes can fill the disk of all others.
fn guests(seen: &Seen) -> Vec<Point> {
    let (spec, own) = (seen.spec(), seen.cluster.namespace());
    let all = spec.allowed_namespaces.iter().map(String::as_str);
    let all: Vec<_> = all.filter(|it| Some(*it) != own.as_deref()).collect();
    if all.is_empty() {
        return Vec::new();
    }
    let is_unlimited = |guest: &&str| {
        spec.quota_of(guest)
            .is_none_or(|it| it.storage_bytes.is_none())
    };
    let unlimited: Vec<_> = all.into_iter().filter(is_unlimited).collect();
    let advice = match unlimited.join(", ").as_str() {
        "" => "Enforce logins and access rules, without which no quota applies.".to_owned(),
        guests => format!("Set partitions and storageBytes in namespaceQuotas for: {guests}"),
    };
    let holds = unlimited.is_empty() && spec.auth.enforces_rules();
    vec![Point::new("Each guest has a quota", holds, advice)]
}

/// Returns a failed check for each object that configures a protection without turning it on.
fn disabled_protections(seen: &Seen) -> Vec<Point> {
    let reason = Reason::ProtectionOff;
    let conditions = seen.cluster.status.iter().flat_map(|it| &it.conditions);
    conditions
        .filter(|it| it.reason == reason.as_str())
        .map(|it| format!("RivvenCluster {}: {}", seen.cluster.name_any(), it.message))
        .chain(seen.workers.reports(reason))
        .map(|report| {
            Point::new(
                "Every requested protection is on",
                false,
                format!("{report}. {}", reason.remedy()),
            )
        })
        .collect()
}

fn operation(seen: &Seen) -> Vec<Point> {
    let (spec, accepted) = (seen.spec(), seen.accepted.as_ref());
    let version = spec.release();
    let any_runs = !seen.nodes().is_empty();
    let containers = seen
        .pods
        .iter()
        .filter_map(|pod| brokers::container(pod, names::CONTAINER));
    let all = |holds: fn(&Container) -> bool| containers.clone().all(holds);
    // With a proxy, that container has the readiness probe.
    let probes_readiness = seen.pods.iter().all(|pod| {
        let mut both = [names::CONTAINER, "tls-proxy"]
            .into_iter()
            .filter_map(|name| brokers::container(pod, name));
        both.any(|container| container.readiness_probe.is_some())
    });
    let scraped = !spec.network_policy.enabled || !spec.network_policy.monitoring_from.is_empty();
    let metrics = if spec.metrics.enabled {
        "Name the namespace of Prometheus in networkPolicy.monitoringFrom."
    } else {
        "Set metrics.enabled."
    };
    vec![
        Point::new(
            "Brokers request CPU and memory, and memory has a limit",
            all(has_resources),
            "Set resources.requests and resources.limits.",
        )
        .of_brokers(any_runs),
        Point::new(
            "Kubernetes probes the brokers",
            all(|container| container.liveness_probe.is_some()) && probes_readiness,
            "The operator's probes were removed from the pods: restart the brokers.",
        )
        .of_brokers(any_runs),
        Point::new(
            "The version is pinned",
            version != "latest",
            "Set version: with latest, a restart may start another one.",
        )
        .of(accepted),
        Point::new(
            "Prometheus can read the metrics",
            spec.metrics.enabled && scraped,
            metrics,
        )
        .of(accepted),
        Point::unseen(
            "Alerts are set up",
            "Alert on the phase Degraded, which the operator's metrics report.",
        ),
    ]
}

fn has_resources(container: &Container) -> bool {
    let resources = container.resources.clone().unwrap_or_default();
    let requests = resources.requests.unwrap_or_default();
    let limits = resources.limits.unwrap_or_default();
    requests.contains_key("cpu") && requests.contains_key("memory") && limits.contains_key("memory")
}

fn pipelines(seen: &Seen) -> Vec<Point> {
    const WHAT: &str = "Workers request CPU and memory, and memory has a limit";
    let Workers {
        containers, unread, ..
    } = &seen.workers;
    let lacking: BTreeSet<_> = containers
        .iter()
        .filter(|(_, container)| !has_resources(container))
        .map(|(connect, _)| connect.as_str())
        .collect();
    if lacking.is_empty() && !unread.is_empty() {
        let advice = format!(
            "The connects of {} could not be read: ask an administrator.",
            unread.join(", ")
        );
        return vec![Point::unseen(WHAT, advice)];
    }
    if containers.is_empty() {
        return Vec::new();
    }
    let lacking = Vec::from_iter(lacking).join(", ");
    let advice =
        format!("Set resources.requests and resources.limits of the RivvenConnect {lacking}.");
    vec![Point::new(WHAT, lacking.is_empty(), advice)]
}
