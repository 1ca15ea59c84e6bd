//! Finds what an object reports until a person confirms it, and the annotation that does so.

use std::hash::{DefaultHasher, Hash, Hasher};

use rivven_contract::keys;
use rivven_fsm::Kind;
use rivven_fsm::status::Reason;
use serde_json::Value;

/// How an annotation confirms a report.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    /// The annotation gets the id that the status names.
    Set,
    /// The id joins the earlier ones, on which the operator may not have acted yet.
    Append,
}

/// One kind of confirmation. The plugin writes no other annotation, whatever a status names.
pub struct Rule {
    pub kind: Kind,
    /// The reasons that it ends.
    pub reasons: &'static [Reason],
    pub annotation: &'static str,
    method: Method,
    /// What to do first.
    pub before: &'static str,
    /// What the confirmation causes.
    pub effect: &'static str,
}

const fn damaged_files(kind: Kind) -> Rule {
    Rule {
        kind,
        reasons: &[Reason::RestoreFailed],
        annotation: keys::CONFIRM_DAMAGE,
        method: Method::Set,
        before: "If you have intact copies of these files, put them back and do not confirm: docs/protect/restore.md#pass-damaged-files",
        effect: "The restore starts again, without the records of these files. Deleted keys can return, and CDC tables need a new copy.",
    }
}

const RULES: &[Rule] = &[
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::RecordsGone],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "If the report names another volume, check that it has your newest records. If the broker started empty, recover its records as the report says, and do not confirm: docs/repair/recover.md",
        effect: "The records on the volume stay until they expire. The operator creates the missing topics again, empty, and backups are pruned again.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::VolumeLost],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "If the old volume or a backup has the records, recover them as the report says, and do not confirm: docs/repair/recover.md",
        effect: "An empty broker starts, and its offsets begin at 0 again. Consumers that keep their own offsets skip its first records.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::MembershipLost],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "If the old volumes still exist, bind them again and do not confirm.",
        effect: "The brokers form a new, empty cluster.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::RecordsLost],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "Publish the missing records again if you can.",
        effect: "Records and restore points expire again.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[
            Reason::RestoredRecordsKept,
            Reason::NothingRestored,
            Reason::RestoreIncomplete,
        ],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "Check the restored records, and raise the retention of the topics whose old records you need.",
        effect: "Retention applies again, and deletes the restored records that have expired.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::VolumeDamaged],
        annotation: keys::CONFIRM_DAMAGE,
        method: Method::Set,
        before: "Repair what the report names: docs/repair/power-cuts.md",
        effect: "This damage is no longer reported.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::LoginsEnded],
        annotation: keys::CONFIRM_OPEN,
        method: Method::Set,
        before: "If that was a mistake, put `auth` back as it was and do not confirm.",
        effect: "The cluster stays without logins. Turning them on again needs `auth.mode`.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::CaLost],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "If you have a copy of the CA's Secret, restore it and do not confirm: docs/run/tls.md#a-secret-is-lost",
        effect: "The operator creates a new CA and certificate. Clients cannot connect until they have that CA.",
    },
    Rule {
        kind: Kind::Cluster,
        reasons: &[Reason::CaReplaced],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "Give all clients the new CA, or a certificate of it.",
        effect: "This replacement is no longer reported.",
    },
    Rule {
        kind: Kind::Backup,
        reasons: &[Reason::RecordsGone],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "Recover what you need, because the archive may hold the only copy: docs/repair/recover.md",
        effect: "These restore points expire like any other.",
    },
    Rule {
        kind: Kind::Backup,
        reasons: &[Reason::RecordsNotSaved],
        annotation: keys::CONFIRM_GAPS,
        method: Method::Set,
        before: "If records expired unsaved, keep them longer, back up more often, or set `continuous`. If a file is damaged, put an intact copy back if you have one.",
        effect: "This gap and earlier ones are no longer reported, and restore points with damaged files expire like any other.",
    },
    Rule {
        kind: Kind::Connect,
        reasons: &[Reason::UndeliveredRecordsDeleted],
        annotation: keys::CONFIRM_LOSS,
        method: Method::Append,
        before: "Fix the sink, and deliver the records from a backup if you can: docs/on-call.md#a-sink-loses-records",
        effect: "These records are no longer reported.",
    },
    Rule {
        kind: Kind::Connect,
        reasons: &[Reason::ReplicationSlotKept],
        annotation: keys::CONFIRM_SLOTS,
        method: Method::Append,
        before: "Drop the slot in PostgreSQL, unless its source will return: docs/pipelines/connectors.md#replication-slots",
        effect: "These slots are no longer reported. One that still exists keeps filling the database's disk.",
    },
    Rule {
        kind: Kind::Connect,
        reasons: &[Reason::SinksDraining],
        annotation: keys::CONFIRM_MOVE,
        method: Method::Set,
        before: "Wait for the sinks, or set `clusterRef` back and fix them.",
        effect: "The workers move to the new cluster. The remaining records of the previous one are not delivered.",
    },
    damaged_files(Kind::Cluster),
    damaged_files(Kind::Restore),
];

/// A report that waits for its confirmation.
pub struct Pending {
    pub rule: &'static Rule,
    pub reason: Reason,
    /// The operator's account of it. Not escaped.
    pub message: String,
    /// The value of the annotation that confirms it.
    pub value: String,
    /// Changes when more is lost.
    pub id: String,
}

/// The entries of an object's `status.confirmations`.
#[derive(Default)]
pub struct Listed {
    pub pending: Vec<Pending>,
    /// The reasons of the entries that this plugin cannot confirm. Not escaped.
    pub unknown: Vec<String>,
}

/// Returns all that waits on an object.
pub fn of(kind: Kind, object: &Value) -> Listed {
    let mut listed = Listed::default();
    let entries = object["status"]["confirmations"].as_array();
    for entry in entries.into_iter().flatten() {
        let text = |field: &str| entry[field].as_str().unwrap_or_default();
        let known = rule(kind, text("annotation"), text("reason"));
        let Some((rule, reason)) = known.filter(|_| !text("id").is_empty()) else {
            listed.unknown.push(text("reason").to_owned());
            continue;
        };
        let current = object["metadata"]["annotations"][rule.annotation].as_str();
        let Some(value) = rule.value(current, text("id")) else {
            continue;
        };
        let mut hasher = DefaultHasher::new();
        (object["metadata"]["uid"].as_str(), text("id")).hash(&mut hasher);
        listed.pending.push(Pending {
            rule,
            reason,
            message: text("message").to_owned(),
            value,
            id: format!("{:08x}", hasher.finish() >> 32),
        });
    }
    listed
}

fn rule(kind: Kind, annotation: &str, reason: &str) -> Option<(&'static Rule, Reason)> {
    let reason = Reason::from_code(reason)?;
    let mut rules = RULES.iter();
    let fits =
        |it: &&Rule| it.kind == kind && it.annotation == annotation && it.reasons.contains(&reason);
    Some((rules.find(fits)?, reason))
}

impl Rule {
    /// `None` if the annotation confirms `named` already, and only the status is behind.
    fn value(&self, current: Option<&str>, named: &str) -> Option<String> {
        let Some(current) = current.filter(|it| !it.is_empty()) else {
            return Some(named.to_owned());
        };
        let is_confirmed = |id| current.split(',').any(|it| it.trim() == id);
        (!named.split(',').all(is_confirmed)).then(|| match self.method {
            Method::Append => format!("{current},{named}"),
            Method::Set => named.to_owned(),
        })
    }
}
