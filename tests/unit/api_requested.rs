//! Any spec is parsed, validated, admitted, rendered and decided on without a panic, and quantities are
//! exact to the byte.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::extend;
use crate::generate::{cluster_spec, runner, text, topic_object};
use proptest::prelude::*;
use proptest::sample::select;
use rivven_fsm::reconcile::Meta;
use rivven_fsm::{Phase, cluster, facts, topic};
use rivven_operator::api::quantity::bytes;
use rivven_operator::api::{RivvenClusterSpec, RivvenConnectSpec, RivvenTopic};
use rivven_operator::broker::{capabilities, capabilities_of};
use rivven_operator::cluster::render;
use rivven_test_support::seed::sample;
use serde_json::{Value, json};

/// Counts how often each outcome occurred.
#[derive(Default)]
struct Counts(RefCell<BTreeMap<&'static str, usize>>);

impl Counts {
    fn add(&self, what: &'static str) {
        *self.0.borrow_mut().entry(what).or_default() += 1;
    }

    fn of(&self, what: &str) -> usize {
        self.0.borrow().get(what).copied().unwrap_or(0)
    }
}

#[test]
#[allow(clippy::too_many_lines, reason = "a list of facts, most of them fixed")]
fn any_cluster_spec_is_handled_or_refused() {
    let counts = Counts::default();
    let inputs = (
        cluster_spec(),
        text(),
        proptest::option::of(prop_oneof![
            any::<String>(),
            Just("tls=true,clustering=true".to_owned())
        ]),
        any::<bool>(),
    );
    runner(sample(3000))
        .run(&inputs, |(json, name, annotation, accepted_before)| {
            counts.add("generated");
            let name = name.as_str().unwrap_or_default().to_owned();
            let Ok(spec) = serde_json::from_value::<RivvenClusterSpec>(json) else {
                counts.add("not readable");
                return Ok(());
            };
            // The accepted spec is stored as JSON, so it must survive a round trip.
            prop_assert_eq!(
                &serde_json::from_value::<RivvenClusterSpec>(json!(spec)).unwrap(),
                &spec
            );
            let mut requested = spec.requested(&name);
            let capabilities = capabilities_of(&spec.version, spec.replicas, annotation.as_deref())
                .unwrap_or_else(|problem| {
                    requested.problems.push(problem);
                    capabilities(&spec.version)
                });
            let (wrong, unsupported) = (
                !requested.problems.is_empty(),
                !requested.unsupported.is_empty(),
            );
            for problem in requested.problems.iter().chain(&requested.unsupported) {
                prop_assert!(!problem.is_empty());
            }
            if !wrong {
                prop_assert!(
                    requested.storage_bytes > 0
                        && spec.config.default_replication_factor <= spec.replicas
                );
            }
            let before = RivvenClusterSpec {
                replicas: 1,
                ..serde_json::from_value(json!({})).unwrap()
            };
            let accepted = accepted_before.then(|| before.requested(&name));
            let candidate = cluster::admission::Candidate {
                accepted,
                ..cluster::admission::Candidate::first(requested, capabilities)
            };
            let admission = cluster::admission::admit(&candidate);
            if wrong || unsupported {
                prop_assert!(!admission.refusals().is_empty());
            }
            counts.add(match &admission {
                facts::Admission::Accepted => "accepted",
                facts::Admission::Kept(_) => "kept",
                facts::Admission::Refused(_) => "refused",
            });
            // Each replica gets a Service, so their number needs a limit.
            let spec = RivvenClusterSpec {
                replicas: spec.replicas.min(99),
                ..spec
            };
            let input = render::Input {
                name: &name,
                namespace: "n",
                uid: "u",
                spec: &spec,
                has_new_defaults: false,
                capabilities,
                domain: "cluster.local",
                restarted_at: None,
                certificate: None,
                rules: &BTreeMap::new(),
            };
            let objects = render::cluster(&input);
            let outside = spec
                .external_access
                .as_ref()
                .map_or(0, |_| spec.replicas as usize);
            let issued = spec.tls.enabled && spec.tls.issuer_ref.is_some();
            let others = [spec.ingress.is_some(), spec.is_monitored(), issued].map(usize::from);
            prop_assert_eq!(
                objects.len(),
                cluster::Object::ALL.len() + outside + others.iter().sum::<usize>()
            );
            prop_assert!(objects == render::cluster(&input));
            let refused = matches!(admission, facts::Admission::Refused(_));
            let decision = cluster::decide(&cluster::Observation {
                meta: Meta::default(),
                deletion: None,
                finalizer: true,
                brokers: Vec::new(),
                spec: cluster::Spec {
                    paused: spec.paused,
                    stopped: false,
                    adopt_volumes: false,
                    windows: spec.windows(),
                    min_ready: std::time::Duration::ZERO,
                    replicas: spec.replicas,
                    rebalance: spec.rebalance,
                    scale_in: cluster::ReclaimPolicy::Delete,
                    storage_bytes: 10 << 30,
                    auto_expand: spec.auto_expand(),
                    capabilities,
                },
                admission: cluster::AdmissionState {
                    outcome: admission,
                    ..Default::default()
                },
                objects: cluster::Objects {
                    compared: if refused {
                        Vec::new()
                    } else {
                        objects
                            .into_keys()
                            .map(|object| (object, facts::Presence::Missing))
                            .collect()
                    },
                    ..Default::default()
                },
                membership: cluster::MembershipState {
                    formed: false,
                    partitions: cluster::Partitions::Unreplicated,
                    moves: Vec::new(),
                },
                security: cluster::Security {
                    certificate: spec.tls.enabled.then(cluster::Certificate::default),
                    ..Default::default()
                },
                rollout: cluster::Rollout::default(),
                storage: cluster::Storage::default(),
                sidecars: cluster::Sidecars::default(),
                retention: cluster::Retention::default(),
                recovery: cluster::Recovery::default(),
            });
            if refused {
                prop_assert!(
                    decision.steps().is_empty(),
                    "a refused spec led to {:?}",
                    decision.steps()
                );
            }
            Ok(())
        })
        .unwrap();
    println!("clusters: {:?}", counts.0.borrow());
    for what in ["not readable", "accepted", "refused", "kept"] {
        assert!(
            counts.of(what) >= 10,
            "too few were {what}: {:?}",
            counts.0.borrow()
        );
    }
}

#[test]
fn any_topic_spec_is_handled_or_refused() {
    let counts = Counts::default();
    runner(sample(3000))
        .run(&topic_object(), |json| {
            counts.add("generated");
            let Ok(object) = serde_json::from_value::<RivvenTopic>(json) else {
                counts.add("not readable");
                return Ok(());
            };
            let requested = object.requested();
            counts.add(if requested.problems.is_empty() {
                "fine"
            } else {
                "wrong"
            });
            if requested.problems.is_empty() {
                let config = &object.spec.config;
                let unset = usize::from(config.retention_ms.is_none())
                    + usize::from(config.min_insync_replicas.is_none());
                prop_assert_eq!(requested.config.len(), 7 - unset);
                prop_assert!(
                    !requested.topic.is_empty()
                        && requested.topic.is_ascii()
                        && requested.partitions > 0
                );
            }
            let wrong = !requested.problems.is_empty();
            let observation = topic::Observation {
                meta: Meta {
                    last_phase: Some(Phase::Pending),
                    ..Meta::default()
                },
                created_at: None,
                deletion: None,
                finalizer: true,
                requested,
                ignored: Vec::new(),
                cluster: facts::Cluster::Ready {
                    uid: "u".to_owned(),
                    replicates: true,
                    brokers: 1000,
                },
                withheld: None,
                owners: topic::Owners::default(),
                adopt: false,
                adoptable: true,

                unread: None,
                reported: topic::Reported::Absent,
                acls: topic::Acls::None,
                rules: None,
                retention: topic::Retention::default(),
            };
            let decision = topic::decide(&observation);
            prop_assert_eq!(decision.steps().is_empty(), wrong, "{:?}", decision.steps());
            Ok(())
        })
        .unwrap();
    println!("topics: {:?}", counts.0.borrow());
    for what in ["not readable", "fine", "wrong"] {
        assert!(
            counts.of(what) >= 10,
            "too few were {what}: {:?}",
            counts.0.borrow()
        );
    }
}

/// Computes the bytes with integers only: the digits times the unit, divided by the fraction's power of
/// ten, rounded up.
fn exact(whole: &str, fraction: &str, suffix: &str) -> u128 {
    let unit: u128 = match suffix {
        "" => 1,
        "k" => 1_000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "P" => 1_000_000_000_000_000,
        "E" => 1_000_000_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        "Pi" => 1 << 50,
        _ => 1 << 60,
    };
    let digits: u128 = format!("{whole}{fraction}").parse().unwrap();
    (digits * unit).div_ceil(10_u128.pow(u32::try_from(fraction.len()).unwrap()))
}

#[test]
fn quantities_are_converted_to_bytes_exactly() {
    let counts = Counts::default();
    let suffix = select(vec![
        "", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei",
    ]);
    runner(sample(20_000))
        .run(
            &("[0-9]{1,15}", "[0-9]{0,4}", suffix),
            |(whole, fraction, suffix)| {
                let quantity = if fraction.is_empty() {
                    format!("{whole}{suffix}")
                } else {
                    format!("{whole}.{fraction}{suffix}")
                };
                let is = exact(&whole, &fraction, suffix);
                let countable = i64::try_from(is).ok().map(i64::unsigned_abs);
                prop_assert_eq!(bytes(&quantity), countable, "{}", quantity);
                counts.add(if countable.is_some() {
                    "counted"
                } else {
                    "too many to count"
                });
                // `requested` returns the same size, or reports a problem that names the field.
                let spec: RivvenClusterSpec = serde_json::from_value(
                    json!({ "replicas": 1, "storage": { "size": quantity } }),
                )
                .unwrap();
                let requested = spec.requested("a");
                match countable.filter(|bytes| *bytes > 0) {
                    Some(bytes) => prop_assert_eq!(
                        (requested.storage_bytes, requested.problems),
                        (bytes, Vec::new())
                    ),
                    None => prop_assert!(
                        requested
                            .problems
                            .iter()
                            .any(|problem| problem.starts_with("storage.size: "))
                    ),
                }
                Ok(())
            },
        )
        .unwrap();
    println!("quantities: {:?}", counts.0.borrow());
    runner(sample(20_000))
        .run(&any::<String>(), |text| {
            let _ = bytes(&text);
            Ok(())
        })
        .unwrap();
    runner(sample(20_000))
        .run(
            &"[+-]?[0-9.]{0,45}([eE][+-]?[0-9]{1,12}|[a-zA-Z]{0,3})",
            |text| {
                let _ = bytes(&text);
                Ok(())
            },
        )
        .unwrap();
}

#[test]
fn the_auto_expand_maximum_is_compared_by_value() {
    let problems = |auto: Value| {
        let spec = json!({ "replicas": 1, "storage": { "size": "10Gi", "autoExpand": auto } });
        serde_json::from_value::<RivvenClusterSpec>(spec)
            .unwrap()
            .requested("a")
            .problems
    };
    for right in [
        json!({ "max": "10Gi" }),
        json!({ "max": "10240Mi" }),
        json!({ "max": "1T", "atPercent": 95 }),
    ] {
        assert_eq!(problems(right.clone()), Vec::<String>::new(), "{right}");
    }
    for (wrong, field) in [
        (json!({ "max": "10G" }), "storage.autoExpand.max"),
        (json!({ "max": "9999Mi" }), "storage.autoExpand.max"),
        (json!({ "max": "much" }), "storage.autoExpand.max"),
        (
            json!({ "max": "20Gi", "atPercent": 49 }),
            "storage.autoExpand.atPercent",
        ),
        (
            json!({ "max": "20Gi", "atPercent": 96 }),
            "storage.autoExpand.atPercent",
        ),
    ] {
        let message = problems(wrong.clone());
        assert!(
            matches!(&message[..], [one] if one.starts_with(field)),
            "{wrong}: {message:?}"
        );
    }
}

#[test]
fn environment_variables_reserved_for_the_operator_are_refused() {
    let env = ["TZ", "RIVVEN_ANYTHING", "SOURCE_KEY_0", "SINK_KEY_0"]
        .map(|name| json!({ "name": name, "value": "x" }));
    let spec = json!({ "replicas": 1, "storage": { "size": "10Gi" }, "env": env });
    let cluster = serde_json::from_value::<RivvenClusterSpec>(spec).unwrap();
    let message = |name: &str, prefix: &str| {
        format!("env: {name} begins with {prefix}, which is reserved for the operator; remove it")
    };
    assert_eq!(
        cluster.requested("a").problems,
        [message("RIVVEN_ANYTHING", "RIVVEN_")]
    );
    let spec = json!({ "clusterRef": { "name": "a" }, "env": env });
    let connect = serde_json::from_value::<RivvenConnectSpec>(spec).unwrap();
    assert_eq!(
        connect.problems("a"),
        [
            message("SOURCE_KEY_0", "SOURCE_KEY_"),
            message("SINK_KEY_0", "SINK_KEY_")
        ]
    );
}

#[test]
fn reserved_labels_and_annotations_are_refused_in_every_field() {
    let own = [
        "rivven.io/restart",
        "rivven.io/harmless",
        "app.kubernetes.io/name",
        "app.kubernetes.io/part-of",
        "team",
    ];
    let all: BTreeMap<&str, &str> = own.into_iter().map(|key| (key, "true")).collect();
    let inherited = json!({ "labels": all, "annotations": all });
    let pods = json!({ "podLabels": all, "podAnnotations": all, "inheritedMetadata": inherited });
    let with = |more: Value| {
        let mut spec = pods.clone();
        extend(&mut spec, &more);
        spec
    };
    let cluster = with(json!({ "replicas": 1, "metrics": { "serviceMonitorLabels": all } }));
    let metrics = json!({ "metrics": { "serviceMonitorLabels": all } });
    let connect = with(json!({ "clusterRef": { "name": "a" }, "settings": metrics }));
    let cluster = serde_json::from_value::<RivvenClusterSpec>(cluster)
        .unwrap()
        .requested("a")
        .problems;
    let connect = serde_json::from_value::<RivvenConnectSpec>(connect)
        .unwrap()
        .problems("a");
    for (problems, monitor) in [
        (cluster, "metrics.serviceMonitorLabels"),
        (connect, "settings.metrics.serviceMonitorLabels"),
    ] {
        let of = |field: &str, keys: &[&str]| -> Vec<String> {
            keys.iter()
                .map(|key| format!("{field}: {key} is set by the operator; remove it"))
                .collect()
        };
        let labels = &[
            "app.kubernetes.io/name",
            "rivven.io/harmless",
            "rivven.io/restart",
        ];
        let wanted = [
            of("inheritedMetadata.labels", labels),
            of("inheritedMetadata.annotations", &labels[1..]),
            of(monitor, labels),
            of("podLabels", labels),
            of("podAnnotations", &labels[2..]),
        ];
        assert_eq!(problems, wanted.concat());
    }
}
