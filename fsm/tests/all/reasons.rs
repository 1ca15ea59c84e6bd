//! Every reason is documented and used.

use std::collections::BTreeSet;

use rivven_fsm::status::Reason;

/// Reasons that this crate does not use, and why they exist.
const RESERVED: [(Reason, &str); 3] = [
    (
        Reason::NameNotAllowed,
        "reported where the names of other namespaces are checked, before a decision",
    ),
    (
        Reason::NameTooLong,
        "reported where specs are read, before a decision",
    ),
    (
        Reason::ChangesMissing,
        "the worker decides it, and the operator copies it into the status",
    ),
];

#[test]
fn every_reason_is_used() {
    let mut modules = crate::common::sources::modules();
    modules.retain(|(name, _)| !name.starts_with("compat"));
    let sources: String = modules.into_iter().map(|(_, source)| source).collect();
    let reported: BTreeSet<&str> = sources
        .split("Reason::")
        .skip(1)
        .map(|rest| {
            rest.split(|c: char| !c.is_ascii_alphanumeric())
                .next()
                .unwrap_or_default()
        })
        .collect();
    for reason in Reason::ALL {
        let reserved = RESERVED.iter().any(|(other, _)| other == reason);
        assert!(
            reported.contains(reason.as_str()) != reserved,
            "{reason:?}: said or reserved, and not both"
        );
    }
    println!(
        "reasons: {}, reserved: {}",
        Reason::ALL.len(),
        RESERVED.len()
    );
}

/// Deployment tools fail at once on a reason that requires user action, even if waiting would help.
#[test]
fn reasons_whose_remedy_is_to_wait_do_not_require_user_action() {
    for reason in Reason::ALL {
        let waits = ["Wait", "Nothing to do"]
            .iter()
            .any(|start| reason.remedy().starts_with(start));
        assert!(
            !(waits && reason.needs_user_action()),
            "{reason:?}: {}",
            reason.remedy()
        );
    }
    assert!(
        Reason::StorageShrinkRefused.needs_user_action()
            && !Reason::PrerequisiteMissing.needs_user_action()
    );
}

#[test]
fn every_reason_has_a_code_a_meaning_and_a_remedy() {
    let mut codes = BTreeSet::new();
    for reason in Reason::ALL {
        let code = reason.as_str();
        assert!(codes.insert(code), "{code} twice");
        assert!(
            code.starts_with(|c: char| c.is_ascii_uppercase()),
            "{code} is not CamelCase"
        );
        assert!(
            code.chars().all(|c| c.is_ascii_alphanumeric()),
            "{code} is not CamelCase"
        );
        for text in [reason.meaning(), reason.remedy()] {
            let text = text.trim();
            assert!(
                text.len() > 4 && text.ends_with('.'),
                "{code}: {text:?} is not a sentence"
            );
        }
    }
}
