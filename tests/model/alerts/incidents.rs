//! The ordinary incidents on the recommended sample with a pipeline, each with the alerts that it must raise.

use rivven_sim::Behaviour;
use rivven_test_world::{CLUSTERS, change};
use serde_json::{Value, json};

use self::Object::{Backup, Cluster, Connect, Group, Topic, User};
use self::Symptom::{FailingConnector, OfItsOwn, UnsavedRecords};
use crate::installation::{Installation, USUAL_PERCENT, is_backup_run, is_broker, is_worker};
use crate::timetable::REPAIR;

#[derive(Clone, Copy, PartialEq)]
pub enum Object {
    Cluster,
    Backup,
    Connect,
    Topic,
    User,
    Group,
}

impl Object {
    /// Its kind and its name.
    pub fn key(self) -> (String, String) {
        let (kind, name) = match self {
            Cluster => ("RivvenCluster", "x"),
            Backup => ("RivvenBackup", "x"),
            Connect => ("RivvenConnect", "flow"),
            Topic => ("RivvenTopic", "x-orders"),
            User => ("RivvenUser", "x-billing"),
            Group => ("group", "billing"),
        };
        (kind.to_owned(), name.to_owned())
    }
}

/// How an incident shows in the metrics. An outage has some of these symptoms too, and no metric tells them apart.
#[derive(Clone, Copy, PartialEq)]
pub enum Symptom {
    UnsavedRecords,
    FailingConnector,
    OfItsOwn,
}

pub struct Incident {
    pub name: &'static str,
    pub on: Object,
    /// In the order in which they begin.
    pub alerts: &'static [&'static str],
    pub symptom: Symptom,
    /// It silences a later incident with one of these symptoms.
    pub causes: &'static [Symptom],
    pub has_own_certificate: bool,
    pub begins: fn(&Installation),
    /// Each of these two runs once a minute, and gets the number of its earlier runs.
    pub goes_on: fn(&Installation, u64),
    pub repair: fn(&Installation, u64),
    /// The minutes for which `goes_on` changes something.
    pub changes_for: usize,
}

const USUAL: Incident = Incident {
    name: "",
    on: Cluster,
    alerts: &[],
    symptom: OfItsOwn,
    causes: &[],
    has_own_certificate: false,
    begins: |_| {},
    goes_on: |_, _| {},
    repair: |_, _| {},
    changes_for: 0,
};

const OUTAGE: Incident = Incident {
    alerts: &["RivvenNodeDown"],
    causes: &[UnsavedRecords, FailingConnector],
    repair: |it, _| it.behave(is_broker, Behaviour::Ok),
    ..USUAL
};

const DISK: Incident = Incident {
    repair: |it, _| it.fill(USUAL_PERCENT * 10),
    ..USUAL
};

const BROKER_DOWN: &str = "the broker's pod is refused";
const PAUSE: &str = "the cluster is paused";
const FULL_DISK: &str = "the disk fills in 15 minutes";
const FILLING_DISK: &str = "the disk fills in four hours";
const ENDING_CERTIFICATE: &str = "the certificate ends in ten days";
const LOGINS_OFF: &str = "logins are turned off";
const REFUSED_CHANGE: &str = "a change of the cluster is refused";
const BUCKET_REFUSES: &str = "the bucket refuses the credentials";
const SINK_WARNS: &str = "a connector warns";
const SOURCE_FAILS: &str = "a connector fails";

/// The pairs that run together in the model, because series of one object cannot be overlaid.
pub const RUN_TOGETHER: [[&str; 2]; 10] = [
    [ENDING_CERTIFICATE, LOGINS_OFF],
    [ENDING_CERTIFICATE, REFUSED_CHANGE],
    [FILLING_DISK, LOGINS_OFF],
    [LOGINS_OFF, BROKER_DOWN],
    [LOGINS_OFF, PAUSE],
    [REFUSED_CHANGE, BROKER_DOWN],
    [FULL_DISK, REFUSED_CHANGE],
    [SINK_WARNS, SOURCE_FAILS],
    // These two are on different objects, but the overlay cannot show which began first in the backup's own series.
    [BUCKET_REFUSES, BROKER_DOWN],
    [BROKER_DOWN, BUCKET_REFUSES],
];

pub const INCIDENTS: &[Incident] = &[
    Incident {
        name: "the broker is restarted",
        begins: Installation::restart_now,
        ..USUAL
    },
    Incident {
        name: BROKER_DOWN,
        begins: |it| it.replace_pods(is_broker, over_quota()),
        ..OUTAGE
    },
    Incident {
        name: "the broker runs out of memory at each start",
        alerts: &["RivvenBrokerCrashing", "RivvenNodeDown"],
        begins: |it| it.replace_pods(is_broker, Behaviour::OomKilled),
        repair: |it, minute| {
            if minute == 0 {
                it.replace_pods(is_broker, Behaviour::Ok);
            }
        },
        ..OUTAGE
    },
    Incident {
        name: "the broker hangs",
        begins: |it| hang(it, true),
        repair: |it, _| hang(it, false),
        ..OUTAGE
    },
    Incident {
        name: "the broker has started without its records",
        alerts: &["RivvenRecordsGone"],
        begins: |it| {
            it.world.fleet.wipe();
            it.world.sim.restart_containers("default", "rivven-x-0");
        },
        repair: |it, minute| {
            if minute == 0 {
                it.world.confirm(CLUSTERS, "x", "RecordsGone");
            }
        },
        ..USUAL
    },
    Incident {
        name: PAUSE,
        alerts: &["RivvenPaused"],
        begins: |it| change(&it.world, &json!({ "paused": true })),
        repair: |it, _| change(&it.world, &json!({ "paused": false })),
        ..USUAL
    },
    Incident {
        name: FULL_DISK,
        alerts: &["RivvenDiskFullSoon", "RivvenWritesRefused"],
        causes: &[FailingConnector],
        goes_on: |it, minute| it.fill(USUAL_PERCENT * 10 + 44 * (minute + 1)),
        changes_for: 15,
        ..DISK
    },
    Incident {
        name: FILLING_DISK,
        alerts: &["RivvenDiskFillingUp"],
        goes_on: |it, minute| it.fill(USUAL_PERCENT * 10 + 3 * minute),
        changes_for: REPAIR,
        ..DISK
    },
    Incident {
        name: "an import leaves the disk 88 % full",
        alerts: &[
            "RivvenDiskFullSoon",
            "RivvenDiskFillingUp",
            "RivvenDiskUsageHigh",
        ],
        begins: |it| it.fill(880),
        ..DISK
    },
    Incident {
        name: ENDING_CERTIFICATE,
        alerts: &["RivvenCertificateInvalid"],
        has_own_certificate: true,
        begins: |it| it.issue_certificate(10),
        repair: |it, minute| {
            if minute == 0 {
                it.issue_certificate(90);
            }
        },
        ..USUAL
    },
    Incident {
        name: LOGINS_OFF,
        alerts: &["RivvenNeedsAttention"],
        begins: |it| set_auth(it, &Value::Null),
        repair: |it, minute| {
            if minute == 0 {
                let auth =
                    json!({ "enabled": true, "mechanism": "scram", "rbac": { "enabled": true } });
                set_auth(it, &auth);
            }
        },
        ..USUAL
    },
    Incident {
        name: REFUSED_CHANGE,
        alerts: &["RivvenSpecRefused"],
        begins: |it| change(&it.world, &json!({ "replicas": 3 })),
        repair: |it, _| change(&it.world, &json!({ "replicas": 1 })),
        ..USUAL
    },
    Incident {
        name: BUCKET_REFUSES,
        on: Backup,
        alerts: &["RivvenBackupBehind"],
        symptom: UnsavedRecords,
        begins: |it| it.bucket_refuses.set(true),
        repair: |it, _| it.bucket_refuses.set(false),
        ..USUAL
    },
    Incident {
        name: "a scheduled backup fails",
        on: Backup,
        alerts: &["RivvenBackupFailed"],
        symptom: UnsavedRecords,
        begins: |it| {
            it.behave(is_backup_run, Behaviour::EndsWith(1, "403".to_owned()));
            it.run_backup("fails");
        },
        repair: |it, minute| {
            if minute == 0 {
                it.let_backups_succeed();
                it.run_backup("succeeds");
            }
        },
        ..USUAL
    },
    Incident {
        name: "the backup is suspended and forgotten",
        on: Backup,
        alerts: &["RivvenNeedsAttention"],
        begins: |it| {
            it.world
                .change("RivvenBackup", "x", &json!({ "suspend": true }));
        },
        repair: |it, _| {
            it.world
                .change("RivvenBackup", "x", &json!({ "suspend": false }));
        },
        ..USUAL
    },
    Incident {
        name: "the backup finds that the broker has lost saved records",
        on: Backup,
        alerts: &["RivvenBackupGaps"],
        begins: |it| it.backup.set(|| json!({ "diverged": "orders/0" })),
        repair: |it, _| it.backup.set(|| json!({})),
        ..USUAL
    },
    Incident {
        name: "the worker's pod is refused",
        on: Connect,
        alerts: &["RivvenNotReady"],
        begins: |it| it.replace_pods(is_worker, over_quota()),
        repair: |it, _| it.behave(is_worker, Behaviour::Ok),
        ..USUAL
    },
    Incident {
        name: SOURCE_FAILS,
        on: Connect,
        alerts: &["RivvenConnectorFailing"],
        symptom: FailingConnector,
        begins: |it| it.source_error.set(Some("wrong password")),
        repair: |it, _| it.source_error.set(None),
        ..USUAL
    },
    Incident {
        name: SINK_WARNS,
        on: Connect,
        alerts: &["RivvenConnectorWarning"],
        begins: |it| {
            report_sink(
                it,
                &json!([{ "reason": "DeadLetters", "message": "records were rejected" }]),
            );
        },
        repair: |it, _| report_sink(it, &json!([])),
        ..USUAL
    },
    Incident {
        name: "a topic asks for more replicas than there are brokers",
        on: Topic,
        alerts: &["RivvenSpecRefused"],
        begins: |it| set_replicas(it, 3),
        repair: |it, _| set_replicas(it, 1),
        ..USUAL
    },
    Incident {
        name: "the Secret of a user's password is missing",
        on: User,
        alerts: &["RivvenNotReady"],
        begins: |it| {
            let spec = json!({ "passwordSecretRef": { "name": "billing" } });
            it.world.change("RivvenUser", "x-billing", &spec);
        },
        repair: |it, _| it.world.secret("billing", &[("password", "secret")]),
        ..USUAL
    },
    Incident {
        name: "a consumer is 11000 records behind",
        on: Group,
        alerts: &["RivvenHighLag"],
        begins: |it| it.world.fleet.publish("orders", 0, 11_000, None),
        goes_on: |it, minute| it.world.fleet.commit("billing", "orders", 0, minute),
        changes_for: REPAIR,
        repair: |it, _| it.world.fleet.commit("billing", "orders", 0, 11_000),
        ..USUAL
    },
    Incident {
        name: "a retired group has one unread record",
        on: Group,
        alerts: &["RivvenConsumerStalled"],
        begins: |it| {
            it.world.fleet.publish("orders", 0, 1, None);
            it.world.fleet.commit("billing", "orders", 0, 0);
        },
        repair: |it, _| it.world.fleet.commit("billing", "orders", 0, 1),
        ..USUAL
    },
];

fn over_quota() -> Behaviour {
    Behaviour::Forbidden("exceeded quota".to_owned())
}

fn hang(installation: &Installation, hangs: bool) {
    installation.broker_hangs.set(hangs);
    installation.world.fleet.hang(hangs);
}

fn set_auth(installation: &Installation, auth: &Value) {
    change(&installation.world, &json!({ "auth": auth }));
    installation.restart_now();
}

fn set_replicas(installation: &Installation, replicas: u32) {
    let spec = json!({ "replicationFactor": replicas });
    installation.world.change("RivvenTopic", "x-orders", &spec);
}

fn report_sink(installation: &Installation, warnings: &Value) {
    let report =
        json!({ "name": "log", "status": "running", "errors_count": 0, "warnings": warnings });
    installation.world.fleet.report("sink/log", report);
}
