//! The sizes of a run, and the objects that it creates.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::PostParams;
use rivven_conformance::load::Bulk;
use rivven_e2e::{Place, wait};
use rivven_operator::api::RivvenBackup;
use serde_json::{Value, from_value, json};

use super::{MIB, PARTITIONS};

/// The bytes that a short run writes.
const SHORT: u64 = 120_000_000;

/// The sizes of a run, in bytes.
#[derive(Clone, Copy)]
pub struct Plan {
    pub total: u64,
    /// A long run has the machine to itself, so it also compares durations.
    pub is_long: bool,
    /// Bytes kept per partition. Under a tenth of the data, so both measurements see a full partition.
    pub retention: u64,
    pub segment: u64,
}

impl Plan {
    pub fn from_environment() -> Result<Self> {
        let gigabytes = std::env::var("RIVVEN_SOAK_GB").ok();
        let total = match &gigabytes {
            Some(text) => text.parse::<u64>().context("RIVVEN_SOAK_GB")? * 1_000_000_000,
            None => SHORT,
        };
        let retention = (total / 10 / u64::from(PARTITIONS) * 3 / 4).min(64 * MIB);
        Ok(Self {
            total,
            is_long: gigabytes.is_some(),
            retention,
            segment: (retention / 8).max(MIB),
        })
    }

    /// How far a partition's size may differ from its size limit after the operator has enforced it.
    pub fn slack(self) -> u64 {
        self.retention / 10 + 2 * Bulk::BATCH
    }

    /// Only whole segments are deleted, and the file system reserves space behind the last one.
    pub fn volume_margin(self) -> u64 {
        u64::from(PARTITIONS) * (self.slack() + 2 * self.segment) + 16 * MIB
    }
}

/// Returns the spec of the production sample, with the sizes of this test.
pub fn spec(plan: Plan) -> Result<Value> {
    let sample = include_str!("../../../../../../deploy/samples/production.yaml");
    let mut spec = serde_saphyr::from_multiple::<Value>(sample)?[0]["spec"].take();
    // Disk space must not be freed by a restart or added by a volume expansion.
    spec["maintenanceWindows"] = json!([]);
    let rebuild = json!({ "backupRef": { "name": "x" }, "mode": "Automatic", "delaySeconds": 5 });
    spec["storage"] =
        json!({ "size": "2Gi", "deleteExpired": "ManagedTopics", "rebuild": rebuild });
    spec["config"]["logSegmentBytes"] = json!(plan.segment);
    spec["resources"] =
        json!({ "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "256Mi" } });
    // The published broker uses musl, which returns large buffers to the system. The local one uses
    // glibc, which keeps them unless this is set.
    spec["env"] = json!([{ "name": "MALLOC_MMAP_THRESHOLD_", "value": "131072" }]);
    Ok(spec)
}

pub async fn create_backup(place: &Place) -> Result<()> {
    // Back up to a volume, because the journal receives every written record.
    let claim = json!({
        "metadata": { "name": "archive" },
        "spec": { "storageClassName": "rivven-folder", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    });
    let backup = json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenBackup", "metadata": { "name": "x" },
        "spec": {
            "clusterRef": { "name": "x" },
            "schedule": "0 2 * * *",
            "continuous": { "intervalSeconds": 1 },
            "destination": { "url": "file:///x", "claimName": "archive" },
            "retention": { "keepLast": 1 },
        },
    });
    let (claims, params) = (place.api::<PersistentVolumeClaim>(), PostParams::default());
    claims.create(&params, &from_value(claim)?).await?;
    let backups = place.api::<RivvenBackup>();
    backups.create(&params, &from_value(backup)?).await?;
    let is_ready = |backup: Option<RivvenBackup>| {
        let conditions = backup?.status?.conditions;
        let mut ready = conditions.iter().filter(|it| it.type_ == "Ready");
        ready.any(|it| it.status == "True").then_some(())
    };
    wait::watched("the first backup", &backups, "x", is_ready).await
}
