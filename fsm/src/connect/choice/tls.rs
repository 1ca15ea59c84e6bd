//! Chooses whether workers use TLS. They follow the running broker, whose restart may wait for days.

/// What a connect and its cluster say about TLS.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Transport {
    /// The connect's spec asks for TLS.
    pub is_requested: bool,
    /// Its accepted spec does.
    pub is_accepted: bool,
    /// The cluster's spec does.
    pub is_planned: bool,
    /// The running broker serves TLS.
    pub is_served: bool,
    /// The workers can use the broker's TLS without `tls` in their spec.
    pub needs_no_setting: bool,
    /// The last settings with TLS are known.
    pub has_last_settings: bool,
    /// The recorded choice is [`Tls::Insisted`].
    pub has_insisted: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tls {
    #[default]
    AsSpecified,
    /// The workers keep TLS although their cluster has dropped it. They also keep it while the cluster waits
    /// to turn it on again, or two edits of the cluster could make them send plaintext.
    Insisted,
    /// The workers keep their last settings with TLS until the broker has turned it off too.
    StaysOn,
    /// The workers stay without TLS until the broker has turned it on too.
    StaysOff,
}

impl Transport {
    /// The workers differ from their spec only while the cluster's spec agrees with it.
    pub(super) const fn choose(self) -> Tls {
        match (self.is_requested, self.is_served) {
            (true, false) if self.is_accepted && (self.has_insisted || !self.is_planned) => {
                Tls::Insisted
            }
            (true, false) if self.is_planned => Tls::StaysOff,
            (false, true)
                if !self.is_planned && !self.needs_no_setting && self.has_last_settings =>
            {
                Tls::StaysOn
            }
            _ => Tls::AsSpecified,
        }
    }
}
