//! The version of a broker.

/// `major.minor.patch` as numbers. `None` for anything else (`latest`, a digest, a pre-release).
pub fn version_key(version: &str) -> Option<[u64; 3]> {
    let mut parts = version
        .strip_prefix('v')
        .unwrap_or(version)
        .split('.')
        .map(|part| part.parse::<u64>().ok());
    let key = [parts.next()??, parts.next()??, parts.next()??];
    parts.next().is_none().then_some(key)
}

/// Whether this upgrade leaves out a minor release. Tags such as `latest` cannot be compared.
pub(crate) fn skips_release(from: &str, to: &str) -> bool {
    let (Some([major, minor, _]), Some([to_major, to_minor, _])) =
        (version_key(from), version_key(to))
    else {
        return false;
    };
    match to_major.checked_sub(major) {
        None => false,
        Some(0) => to_minor > minor.saturating_add(1),
        Some(1) => to_minor > 0,
        Some(_) => true,
    }
}
