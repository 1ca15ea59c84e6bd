//! Compares what the sinks find in the text of JSON with what a parser finds.

use rivven_test_support::mutation::mutate;
use rivven_test_support::seed::seed;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::sink::json::{depth, indented};
use crate::sink::portable_json::{has_lone_surrogate, is_portable};

const SAMPLES: [&str; 4] = [
    r#"{"a":[1,-2.5e3,{"b":null,"c":[[],{}]}],"d":"x\"]}\\","e":true}"#,
    " [ \"\\ud83d\\ude00 ä\" ,\n\t{ \"0\" : 1 , \"1\" : [ false ] } ] ",
    r#"{"1":{"1":0,"2":0},"\u0032":0,"3":0}"#,
    "12.50",
];

fn depth_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth_of).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth_of).max().unwrap_or(0),
        _ => 0,
    }
}

/// How many fields a value has at all levels.
fn fields_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(fields_of).sum(),
        Value::Object(fields) => fields.len() + fields.values().map(fields_of).sum::<usize>(),
        _ => 0,
    }
}

/// The characters of valid JSON, each with whether it is in a string.
fn characters(json: &str) -> impl Iterator<Item = (char, bool)> {
    let (mut in_string, mut is_escaped) = (false, false);
    json.chars().map(move |character| {
        in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        (character, in_string)
    })
}

fn without_spaces(json: &str) -> String {
    let kept = characters(json).filter(|(it, in_string)| *in_string || !it.is_ascii_whitespace());
    kept.map(|(character, _)| character).collect()
}

#[test]
fn the_tokens_of_any_valid_json_agree_with_a_parser() {
    let cases = rivven_test_support::depth::size(20_000, 200_000, 2_000_000);
    let mut random = fastrand::Rng::with_seed(seed(cases));
    let (mut valid, mut with_surrogate, mut with_repeated_name) = (0, 0, 0);
    for _ in 0..cases {
        let bytes = mutate(random.choice(SAMPLES).unwrap().as_bytes(), &mut random);
        let text = &*String::from_utf8_lossy(&bytes);
        // Callers pass only valid JSON, but other text must not cause a panic either.
        let found = (depth(text), indented(text));
        let (is_portable, has_surrogate) = (is_portable(text), has_lone_surrogate(text));
        if serde_json::from_str::<&RawValue>(text).is_err() {
            continue;
        }
        valid += 1;
        assert_eq!(without_spaces(&found.1.unwrap()), without_spaces(text));
        match serde_json::from_str::<Value>(text) {
            Ok(value) => {
                let names = characters(text).filter(|it| *it == (':', false)).count();
                // The parser keeps only the last field of a name.
                let repeats_name = names != fields_of(&value);
                with_repeated_name += u32::from(repeats_name);
                assert_eq!(
                    (is_portable, has_surrogate),
                    (!repeats_name, false),
                    "{text}"
                );
                assert!(repeats_name || found.0 == depth_of(&value), "{text}");
            }
            Err(error) if error.to_string().contains("out of range") => {}
            Err(error) => {
                with_surrogate += 1;
                assert!(has_surrogate && !is_portable, "{text}: {error}");
            }
        }
    }
    assert!(valid > cases / 20, "{valid}");
    assert!(with_surrogate > 0 && with_repeated_name > 0);
}
