//! Validates names. The client puts them into paths and selectors unescaped, so `a,b` or `../c`
//! would address other objects.

use rivven_operator::names::{is_dns_label, is_valid};

/// The maximum length of a namespace's name and of a label's value.
const MAX_LENGTH: usize = 63;

/// Checks the name of a cluster or a backup, which is also the value of a label.
pub fn object(name: &str) -> Result<String, String> {
    checked(name, is_valid(name))
}

/// Checks the name of a namespace or a container.
pub fn label(name: &str) -> Result<String, String> {
    checked(name, is_dns_label(name))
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
