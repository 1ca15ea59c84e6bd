//! The operator only reads decisions, so the property tests of `fsm/` cover what it runs.
//!
//! The fields of `Decision` are public, but a change needs an owned or a mutable one.

use std::fs;
use std::path::Path;

use rivven_fsm::Kind;

const DECIDE: &str = "fn decide(subject";

/// Returns the lines that own, build or change a decision.
fn changes(code: &str) -> Vec<&str> {
    // The shared borrows, and the decisions about objects that cannot be observed.
    const ALLOWED: [&str; 4] = [
        "&Decision<",
        "Result<Decision<()>",
        "Decision::malformed(",
        "Decision::panicked(",
    ];
    const CHANGING: [&str; 11] = [
        "Decision<",
        "Decision::",
        "Decision {",
        "mut decision",
        "decision.clone()",
        "let decision = decision",
        ".with_condition(",
        ".with_steps(",
        ".hold(",
        ".report(decision",
        ".look_again_in(",
    ];
    let is_change = |line: &&str| {
        let rest = ALLOWED
            .iter()
            .fold((*line).to_owned(), |rest, it| rest.replace(it, ""));
        !line.contains(DECIDE) && CHANGING.iter().any(|it| rest.contains(it))
    };
    code.lines().filter(is_change).collect()
}

/// Checks each file, and returns the number of implementations of `Reconciler::decide`.
fn check(path: &Path) -> usize {
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .map(|entry| check(&entry.unwrap().path()))
            .sum();
    }
    let (source, file) = (fs::read_to_string(path).unwrap(), path.display());
    let code = source.split("mod tests {").next().unwrap();
    assert_eq!(changes(code), [""; 0], "{file}: decide this in fsm/");
    if !code.contains("impl Reconciler for") {
        return 0;
    }
    let body = code
        .split_once(DECIDE)
        .unwrap()
        .1
        .split(['{', '}'])
        .nth(1)
        .unwrap();
    let result = body.rsplit(';').next().unwrap().trim();
    assert!(
        result.starts_with("Input::new(") && result.ends_with(".decide()"),
        "{file}: return the result of Input::decide as it is"
    );
    1
}

#[test]
fn each_kind_calls_its_state_machine_and_nothing_changes_the_result() {
    assert_eq!(check(Path::new("src")), Kind::ALL.len());
}

#[test]
fn a_change_of_a_decision_is_detected() {
    for line in [
        "fn explain(it: &mut Decision<Step>) {",
        "fn poll<S>(it: &Decision<S>) -> Decision<S> {",
        "let mut decision = K::decide(&subject, &observed);",
        "let held = login.hold(decision);",
        "let later = decided.look_again_in(wait);",
    ] {
        assert_eq!(changes(line), [line]);
    }
}
