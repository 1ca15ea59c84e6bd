//! Says why an index has rejected a document, without any of its values.
//!
//! The server names the field only in a text that can also quote the value and the document's key. So only
//! names are taken from that text, and only from its beginning, where no value can imitate them.

use serde_json::Value;

/// The kind of an error of the bulk API, with the field and its mapped type if the error has them.
pub(super) fn describe(error: &Value) -> String {
    let kind = error["type"].as_str().unwrap_or_default();
    // The reason of this kind is the user's own text, which can begin with a value.
    let reason = error["reason"]
        .as_str()
        .filter(|_| kind != "fail_processor_exception");
    let explanation = reason
        .map(without_location)
        .and_then(|reason| match reason {
            // Elasticsearch 7 names the limit of fields only in the cause.
            "failed to parse" => field_limit(error["caused_by"]["reason"].as_str()?),
            _ => field_limit(reason).or_else(|| explain(reason)),
        });
    match explanation {
        Some(explanation) => format!("{kind}: {explanation}"),
        None => kind.to_owned(),
    }
}

/// Elasticsearch 8 begins with a line and a column, as in `[1:20] `.
fn without_location(reason: &str) -> &str {
    match take(reason, "[", "] ") {
        Some((location, rest)) if location.chars().all(|c| c.is_ascii_digit() || c == ':') => rest,
        _ => reason,
    }
}

fn field_limit(reason: &str) -> Option<String> {
    let reason = reason.strip_prefix("failed to parse: ").unwrap_or(reason);
    let (limit, _) = take(reason, "Limit of total fields [", "]")?;
    let limit: u64 = limit.parse().ok()?;
    Some(format!(
        "its new fields exceed the index's limit of {limit} fields, which index.mapping.total_fields.limit sets"
    ))
}

fn explain(reason: &str) -> Option<String> {
    if let Some((field, mapped_type)) = mismatch(reason) {
        // The types of the server's own fields are named like these, as `_id` is.
        return Some(if mapped_type.starts_with('_') {
            format!("the index reserves the name of the field {field}")
        } else {
            format!("the field {field} does not fit its mapped type {mapped_type}")
        });
    }
    let strict = "mapping set to strict, dynamic introduction of [";
    if let Some((field, _)) = take(reason, strict, "]") {
        return Some(format!(
            "the mapping is strict, and lacks the field {field}"
        ));
    }
    let immense = "Document contains at least one immense term in field=\"";
    let (field, _) = take(reason, immense, "\"")?;
    Some(format!("the field {field} is too long for a keyword"))
}

/// The field and its mapped type, if a value does not fit that type.
fn mismatch(reason: &str) -> Option<(&str, &str)> {
    if let Some((field, _)) = take(reason, "object mapping for [", "]") {
        return Some((field, "object"));
    }
    let dotted_name = "Could not dynamically add mapping for field [";
    let reason = take(reason, dotted_name, "]. ").map_or(reason, |(_, rest)| rest);
    [
        ("failed to parse field [", " of type ["),
        ("mapper [", " cannot be changed from type ["),
        (
            "Existing mapping for [",
            " must be of type object but found [",
        ),
    ]
    .into_iter()
    .find_map(|(before_field, before_type)| {
        let (field, rest) = take(reason, before_field, "]")?;
        let (mapped_type, _) = take(rest, before_type, "]")?;
        Some((field, mapped_type))
    })
}

/// If `text` begins with `start`, returns what follows up to `end`, and the rest after that.
fn take<'a>(text: &'a str, start: &str, end: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(start)?.split_once(end)
}
