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
