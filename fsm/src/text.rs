//! Parts of messages.

/// Joins the problems into one message. `None` if there are none.
pub fn list(problems: &[String]) -> Option<String> {
    (!problems.is_empty()).then(|| problems.join("; "))
}

/// Returns "1 broker" or "2 brokers".
pub fn count(number: impl std::fmt::Display, noun: &str) -> String {
    let plural = if number.to_string() == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}
