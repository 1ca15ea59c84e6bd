//! Settings and requests that are accepted, and have no effect.

use super::finding::Finding;
use super::reasons::Reason;

/// Some fields of a spec, or an annotation, with what they need to have an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ignored {
    names: Vec<String>,
    needs: String,
    is_protection: bool,
    /// The reasons of the guards that the setting overrides, if it is an override.
    guards: &'static [Reason],
}

impl Ignored {
    /// Returns advice, which raises no alert. `needs` follows the verb "needs". Without `names` it is `None`.
    pub fn advice(
        names: impl IntoIterator<Item = impl Into<String>>,
        needs: impl Into<String>,
    ) -> Option<Self> {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        (!names.is_empty()).then(|| Self {
            names,
            needs: needs.into(),
            is_protection: false,
            guards: &[],
        })
    }

    /// Like [`Self::advice`], but returns a warning, because the owner may believe that records are protected.
    pub fn protection(
        names: impl IntoIterator<Item = impl Into<String>>,
        needs: impl Into<String>,
    ) -> Option<Self> {
        Self::advice(names, needs).map(|advice| Self {
            is_protection: true,
            ..advice
        })
    }

    /// Reports an override only while one of these guards holds something. Otherwise it is spent, and the advice
    /// would turn off a guard for a later change.
    #[must_use]
    pub const fn while_held_by(mut self, guards: &'static [Reason]) -> Self {
        self.guards = guards;
        self
    }

    fn text(&self) -> String {
        let verb = if self.names.len() == 1 {
            "needs"
        } else {
            "need"
        };
        format!("{} {verb} {}", self.names.join(", "), self.needs)
    }
}

/// Returns one finding for the protections, and one for the advice.
pub(super) fn findings(ignored: &[Ignored], holds: impl Fn(&Reason) -> bool) -> Vec<Finding> {
    let (protections, advice): (Vec<_>, Vec<_>) = ignored
        .iter()
        .filter(|it| it.guards.is_empty() || it.guards.iter().any(&holds))
        .partition(|it| it.is_protection);
    let needs = |all: &[&Ignored]| {
        all.iter()
            .map(|it| it.text())
            .collect::<Vec<_>>()
            .join("; ")
    };
    let mut findings = Vec::new();
    if !protections.is_empty() {
        let seen = format!("a requested protection is off: {}", needs(&protections));
        findings.push(Finding::new(Reason::ProtectionOff, seen));
    }
    if !advice.is_empty() {
        const LEAD: &str = "these settings have no effect";
        let names: Vec<_> = advice.iter().map(|it| it.names.join(", ")).collect();
        let finding = Finding::new(
            Reason::SettingIgnored,
            format!("{LEAD}: {}", needs(&advice)),
        );
        findings.push(finding.with_summary(format!("{LEAD}: {}", names.join(", "))));
    }
    findings
}
