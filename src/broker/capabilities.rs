//! The capabilities of each broker version.
//!
//! `STANDALONE` was observed on the released 0.0.22 (and read in its source); `CLUSTERED` follows
//! Rivven's documentation. [`ANNOTATION`] describes a custom build.

use rivven_contract::versions::{TESTED, is_tested};
use rivven_fsm::cluster::Capabilities;
use semver::Version;

/// The `RivvenCluster` annotation that overrides capabilities, e.g. `clustering=true,tls=false`.
pub const ANNOTATION: &str = crate::annotations::CAPABILITIES.key;

/// Released brokers: standalone only, no TLS, no users.
const STANDALONE: Capabilities = Capabilities {
    clustering: false,
    dns_addresses: false,
    tls: false,
    auth: false,
    acls: false,
    partition_metadata: false,
    durable_topic_config: false,
    online_growth_when_full: false,
    crash_safe_records: false,
    health_split: false,
    retention: false,
};

/// 0.1.0 and newer, as documented.
const CLUSTERED: Capabilities = Capabilities {
    clustering: true,
    dns_addresses: true,
    tls: true,
    auth: true,
    acls: true,
    partition_metadata: true,
    durable_topic_config: true,
    online_growth_when_full: true,
    crash_safe_records: true,
    health_split: true,
    retention: true,
};

/// Safe defaults for an unknown version (`latest`, a digest, a pre-release), except that clustering
/// is tried. No release that needs record repair after a kill supports clustering.
const UNKNOWN: Capabilities = Capabilities {
    clustering: true,
    crash_safe_records: true,
    ..STANDALONE
};

/// The first version that clusters.
const FIRST_CLUSTERED: Version = Version::new(0, 1, 0);

/// Returns the reason if a new cluster of this version cannot start from a backup.
pub fn without_restore(version: &str) -> Option<String> {
    let version = version.strip_prefix('v').unwrap_or(version);
    (!TESTED.contains(&version)).then(|| {
        format!(
            "restoreFrom: restoring a volume is untested for Rivven {version}; set version to {}, or restore into the running cluster (docs/protect/restore.md)",
            TESTED.join(" or ")
        )
    })
}

/// Returns true if the proxy's tests cover the requests of this version. They are numbered by position,
/// so with another version it could take one request for another.
pub(crate) fn proxy_knows_protocol(version: &str) -> bool {
    is_tested(version)
}

/// Returns true for a tested version, and for a tag such as `latest` that may name one.
pub(crate) fn may_need_workarounds(version: &str) -> bool {
    proxy_knows_protocol(version) || Version::parse(version.trim_start_matches('v')).is_err()
}

/// Returns true if the tag does not show what the broker can do.
pub(crate) fn is_unknown(version: &str) -> bool {
    capabilities(version) == UNKNOWN
}

/// Returns the capabilities of `version`.
pub fn capabilities(version: &str) -> Capabilities {
    match Version::parse(version.strip_prefix('v').unwrap_or(version)) {
        Ok(version) if !version.pre.is_empty() => UNKNOWN,
        Ok(version) if version < FIRST_CLUSTERED => STANDALONE,
        Ok(_) => CLUSTERED,
        Err(_) => UNKNOWN,
    }
}

/// Returns a cluster's capabilities: those of its version, with the annotation's overrides.
///
/// A single broker of unknown version runs standalone, the only mode of the newest release.
pub fn capabilities_of(
    version: &str,
    brokers: u32,
    annotation: Option<&str>,
) -> Result<Capabilities, String> {
    let row = match capabilities(version) {
        UNKNOWN if brokers <= 1 => STANDALONE,
        row => row,
    };
    overridden(row, annotation)
}

/// If `version` is unknown, returns the capabilities common to all `reported` versions (a rollout
/// has two). Clustering stays as `decided`, because it is part of the pod template.
pub fn as_reported<'a>(
    decided: Capabilities,
    version: &str,
    reported: impl Iterator<Item = &'a str>,
    annotation: Option<&str>,
) -> Capabilities {
    if capabilities(version) != UNKNOWN {
        return decided;
    }
    let row = match reported.map(capabilities).reduce(both) {
        Some(row) => Capabilities {
            clustering: decided.clustering,
            ..row
        },
        // Clustered brokers replicate: unknown placement does not mean that no data is at risk.
        None => Capabilities {
            partition_metadata: decided.clustering,
            ..decided
        },
    };
    overridden(row, annotation).unwrap_or(row)
}

const fn both(one: Capabilities, other: Capabilities) -> Capabilities {
    Capabilities {
        clustering: one.clustering && other.clustering,
        dns_addresses: one.dns_addresses && other.dns_addresses,
        tls: one.tls && other.tls,
        auth: one.auth && other.auth,
        acls: one.acls && other.acls,
        partition_metadata: one.partition_metadata && other.partition_metadata,
        durable_topic_config: one.durable_topic_config && other.durable_topic_config,
        online_growth_when_full: one.online_growth_when_full && other.online_growth_when_full,
        crash_safe_records: one.crash_safe_records && other.crash_safe_records,
        health_split: one.health_split && other.health_split,
        retention: one.retention && other.retention,
    }
}

fn overridden(mut row: Capabilities, annotation: Option<&str>) -> Result<Capabilities, String> {
    for entry in annotation
        .unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let (key, value) = entry
            .split_once('=')
            .ok_or_else(|| format!("{entry:?} is not of the form capability=true"))?;
        let value = value
            .trim()
            .parse::<bool>()
            .map_err(|_| format!("{value:?} is neither true nor false"))?;
        let field = match key.trim() {
            "clustering" => &mut row.clustering,
            "dns_addresses" => &mut row.dns_addresses,
            "tls" => &mut row.tls,
            "auth" => &mut row.auth,
            "acls" => &mut row.acls,
            "partition_metadata" => &mut row.partition_metadata,
            "durable_topic_config" => &mut row.durable_topic_config,
            "online_growth_when_full" => &mut row.online_growth_when_full,
            "crash_safe_records" => &mut row.crash_safe_records,
            "health_split" => &mut row.health_split,
            "retention" => &mut row.retention,
            other => return Err(format!("there is no capability {other:?}")),
        };
        *field = value;
    }
    Ok(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_follow_the_version() {
        for old in ["0.0.1", "0.0.22", "v0.0.22", "0.0.99"] {
            assert_eq!(capabilities(old), STANDALONE, "{old}");
        }
        for new in ["0.1.0", "v0.1.0", "0.2.3", "1.0.0"] {
            assert_eq!(capabilities(new), CLUSTERED, "{new}");
        }
        for unknown in ["latest", "", "0.1", "0.1.0-rc1", "sha256:abc"] {
            assert_eq!(capabilities(unknown), UNKNOWN, "{unknown}");
        }
    }

    #[test]
    fn mixed_versions_have_only_common_capabilities() {
        let decided = capabilities_of("latest", 3, None).unwrap();
        let reported =
            |versions: &[&str]| as_reported(decided, "latest", versions.iter().copied(), None);
        assert_eq!(
            reported(&["0.1.0", "0.1.1"]),
            CLUSTERED,
            "in the middle of a rollout"
        );
        assert!(!reported(&["0.0.22", "0.1.0"]).partition_metadata);
        assert!(
            reported(&[]).partition_metadata,
            "unknown is not that there is nothing to lose"
        );
        assert!(!reported(&[]).online_growth_when_full);
        let own = as_reported(
            decided,
            "latest",
            ["0.1.0"].into_iter(),
            Some("online_growth_when_full=false"),
        );
        assert!(
            own.partition_metadata && !own.online_growth_when_full,
            "what is said of a build stays said"
        );
        assert_eq!(
            as_reported(STANDALONE, "0.0.22", ["0.1.0"].into_iter(), None),
            STANDALONE,
            "the spec names it"
        );
    }

    #[test]
    fn the_annotation_overrides_single_rows_and_names_what_is_wrong() {
        let row = capabilities_of("0.0.22", 1, Some("clustering=true, tls=true")).unwrap();
        assert!(row.clustering && row.tls && !row.auth);
        assert_eq!(capabilities_of("0.0.22", 1, None), Ok(STANDALONE));
        assert!(capabilities_of("latest", 3, None).unwrap().clustering);
        assert!(!capabilities_of("latest", 1, None).unwrap().clustering);
        assert!(capabilities_of("0.1.0", 1, None).unwrap().clustering);
        for wrong in ["tls", "tls=1", "teleport=true"] {
            assert!(
                capabilities_of("0.0.22", 1, Some(wrong)).is_err(),
                "{wrong}"
            );
        }
    }
}
