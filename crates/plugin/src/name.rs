//! Validates names. The client puts them into paths and selectors unescaped, so `a,b` or `../c`
//! would address other objects.

/// The maximum length of a namespace's name and of a label's value.
const MAX_LENGTH: usize = 63;

fn is_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.chars().all(is_allowed) && text.trim_matches('-') == text
}

/// Whether a Kubernetes object can have this name.
pub fn is_valid(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Checks the name of a cluster or a backup, which is also the value of a label.
pub fn object(name: &str) -> Result<String, String> {
    checked(name, is_valid(name))
}

/// Checks the name of a namespace or a container.
pub fn label(name: &str) -> Result<String, String> {
    checked(name, is_label(name))
}

fn checked(name: &str, is_valid: bool) -> Result<String, String> {
    if is_valid && name.len() <= MAX_LENGTH {
        return Ok(name.to_owned());
    }
    Err(format!(
        "use up to {MAX_LENGTH} of a-z, 0-9 and '-', with no '-' at either end"
    ))
}

/// Truncates a name so that `-suffix` can be appended.
pub fn stem(name: &str, length: usize) -> &str {
    name.get(..length)
        .unwrap_or(name)
        .trim_end_matches(['-', '.'])
}
