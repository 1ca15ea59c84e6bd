//! What the search sink repeats of the errors of an index.

use serde_json::json;

#[path = "../../src/sink/elasticsearch/rejection.rs"]
mod rejection;

fn describe(kind: &str, reason: &str) -> String {
    rejection::describe(&json!({ "type": kind, "reason": reason }))
}

#[test]
fn a_rejection_names_the_field_and_its_mapped_type() {
    for (reason, expected) in [
        (
            "failed to parse field [a] of type [boolean] in document with id 'secret'. Preview of field's value: 'secret'",
            "the field a does not fit its mapped type boolean",
        ),
        (
            "[1:20] failed to parse field [a.b] of type [date] in document with id 'secret'",
            "the field a.b does not fit its mapped type date",
        ),
        (
            "object mapping for [a] tried to parse field [null] as object, but found a concrete value",
            "the field a does not fit its mapped type object",
        ),
        (
            "mapper [a] cannot be changed from type [long] to [text]",
            "the field a does not fit its mapped type long",
        ),
        (
            "Could not dynamically add mapping for field [a.b]. Existing mapping for [a] must be of type object but found [keyword].",
            "the field a does not fit its mapped type keyword",
        ),
        (
            "failed to parse field [_id] of type [_id] in document with id 'secret'",
            "the index reserves the name of the field _id",
        ),
        (
            "mapping set to strict, dynamic introduction of [a] within [_doc] is not allowed",
            "the mapping is strict, and lacks the field a",
        ),
        (
            "Document contains at least one immense term in field=\"a\" (whose UTF8 encoding is longer",
            "the field a is too long for a keyword",
        ),
    ] {
        assert_eq!(describe("kind", reason), format!("kind: {expected}"));
    }
}

#[test]
fn a_rejection_for_the_limit_of_fields_names_the_limit_and_its_setting() {
    let reason = "Limit of total fields [1000] has been exceeded";
    for error in [
        json!({ "type": "kind", "reason": reason }),
        json!({ "type": "kind", "reason": format!("[1:20] failed to parse: {reason} while adding new fields [1]") }),
        json!({ "type": "kind", "reason": "failed to parse", "caused_by": { "reason": reason } }),
    ] {
        assert_eq!(
            rejection::describe(&error),
            "kind: its new fields exceed the index's limit of 1000 fields, which index.mapping.total_fields.limit sets"
        );
    }
}

#[test]
fn a_value_that_looks_like_an_error_is_not_repeated() {
    let value = "failed to parse field [secret] of type [secret]";
    for (kind, reason) in [
        (
            "illegal_argument_exception",
            format!("unable to convert [{value}] to long"),
        ),
        ("illegal_argument_exception", format!("[a] {value}")),
        ("kind", "Limit of total fields [secret]".to_owned()),
        ("fail_processor_exception", value.to_owned()),
    ] {
        assert_eq!(describe(kind, &reason), kind);
    }
}
