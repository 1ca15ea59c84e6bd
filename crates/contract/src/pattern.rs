//! Patterns of the names of topics and groups.

/// Whether the name matches the pattern, in which `*` stands for any characters.
///
/// Runs in time linear in both lengths. The leftmost match of each literal leaves the most room for the
/// following literals, so the search never has to backtrack.
pub fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let mut literals = middle.split('*').filter(|literal| !literal.is_empty());
    name.strip_prefix(prefix)
        .and_then(|name| name.strip_suffix(suffix))
        .and_then(|name| literals.try_fold(name, |name, literal| Some(name.split_once(literal)?.1)))
        .is_some()
}

/// Whether some name matches both patterns.
pub fn overlap(one: &str, other: &str) -> bool {
    match (ends(one), ends(other)) {
        (None, _) => matches(other, one),
        (_, None) => matches(one, other),
        // The stars of each pattern can take the inner literals of the other.
        (Some((prefix, suffix)), Some((other_prefix, other_suffix))) => {
            (prefix.starts_with(other_prefix) || other_prefix.starts_with(prefix))
                && (suffix.ends_with(other_suffix) || other_suffix.ends_with(suffix))
        }
    }
}

/// Returns the literals before the first star and after the last. `None`: the pattern is a name.
fn ends(pattern: &str) -> Option<(&str, &str)> {
    Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
}
