//! The reference of conditions, from the descriptions in their table.

use std::error::Error;
use std::fmt::Write;

use rivven_fsm::status::{ConditionStatus, ConditionType};

use crate::reference::NOTE;

const PRESENT: &str = "# Conditions

Each condition has a [reason](reasons.md), which says what to do. `Unknown` means that the operator could not check.

## Conditions of a healthy object

| Type | Normal status | Meaning when True | When it appears |
|---|---|---|---|
";
const ABSENT: &str = "
## Conditions that are normally absent

These conditions disappear when there is nothing to report, so do not wait for their opposite status. Some stay until you [confirm](../repair/confirm.md) them.

| Type | Status | It appears when |
|---|---|---|
";

pub fn page() -> Result<String, Box<dyn Error>> {
    let (mut present, mut absent) = (PRESENT.to_owned(), ABSENT.to_owned());
    let mut conditions = ConditionType::ALL.to_vec();
    conditions.sort_by_key(|condition| condition.as_str());
    for condition in conditions {
        let name = condition.as_str();
        let lacks = |what| format!("the condition {name} does not say {what}");
        let parts = condition.meaning().trim().split_once(" It appears ");
        let (meaning, appears) = parts.ok_or_else(|| lacks("when it appears"))?;
        if let Some(rest) = appears.strip_prefix("only as ") {
            let (status, when) = rest
                .split_once(", when ")
                .ok_or_else(|| lacks("what is wrong"))?;
            writeln!(absent, "| `{name}` | {status} | {when} |")?;
        } else {
            let normal = normal_status(condition).ok_or_else(|| lacks("which status is normal"))?;
            let normal = normal.as_str();
            writeln!(
                present,
                "| `{name}` | {normal} | {meaning} | It appears {appears} |"
            )?;
        }
    }
    Ok(format!("{NOTE}{present}{absent}"))
}

const fn normal_status(condition: ConditionType) -> Option<ConditionStatus> {
    // The table gives these three no healthy status, because `Ready` already reports their problems.
    match condition {
        ConditionType::Serving => Some(ConditionStatus::True),
        ConditionType::Progressing | ConditionType::Degraded => Some(ConditionStatus::False),
        _ => condition.healthy(),
    }
}
