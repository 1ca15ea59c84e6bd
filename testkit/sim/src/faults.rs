//! Fault injection: which requests fail, and how.

use crate::log::{Verb, quiet};
use crate::store::Key;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The session ends before the request has an effect: the process crashed before the write.
    CutBefore,
    /// The request takes effect, then the session ends: the process crashed after the write.
    CutAfter,
    /// The request takes effect, but the response is lost. The session continues.
    LoseReply,
    /// The connection breaks before the request has an effect. The session continues.
    Disconnect,
    /// The request is refused with this HTTP status, and has no effect.
    Answer(u16),
    /// The request is never answered, and has no effect.
    Hang,
    /// The client times out, and the request has no effect. The session continues.
    TimeOut,
    /// The request is served normally, and all open watches of the session expire with 410.
    ExpireWatches,
}

/// Selects the requests that count towards a fault. Empty fields match everything.
#[derive(Clone, Debug, Default)]
pub struct Matcher {
    /// Only this verb.
    pub verb: Option<Verb>,
    /// Only requests that write; Events and Leases are not counted.
    pub writes: bool,
    /// Only the resource with this plural name.
    pub plural: Option<String>,
    /// Only this name.
    pub name: Option<String>,
    /// Only this subresource, "" for the object itself.
    pub subresource: Option<String>,
}

impl Matcher {
    /// Matches every write, except to Events and Leases.
    pub fn writes() -> Self {
        Self {
            writes: true,
            ..Self::default()
        }
    }

    /// Matches every request for one resource.
    pub fn plural(plural: &str) -> Self {
        Self {
            plural: Some(plural.into()),
            ..Self::default()
        }
    }

    fn holds(&self, verb: Verb, key: &Key, subresource: &str) -> bool {
        self.verb.is_none_or(|v| v == verb)
            && (!self.writes || verb.writes() && !quiet(key))
            && self.plural.as_ref().is_none_or(|p| *p == key.plural)
            && self.name.as_ref().is_none_or(|n| *n == key.name)
            && self.subresource.as_ref().is_none_or(|s| s == subresource)
    }
}

/// The version at which a session's watches and their initial lists are served. Other lists and `GET`
/// always see the latest version, like a quorum read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum View {
    /// The latest version.
    #[default]
    Latest,
    /// This many versions behind the latest.
    Behind(u64),
    /// As of this version, and nothing newer.
    At(u64),
    /// Like [`Self::At`] for the resource with this plural name, and the latest version for all others.
    OneAt(&'static str, u64),
}

impl View {
    pub(crate) fn version(self, plural: &str, latest: u64) -> u64 {
        match self {
            Self::Behind(k) => latest.saturating_sub(k),
            Self::At(version) => version.min(latest),
            Self::OneAt(stale, version) if stale == plural => version.min(latest),
            Self::Latest | Self::OneAt(..) => latest,
        }
    }
}

pub(crate) struct Rule {
    matcher: Matcher,
    left: u64,
    fault: Fault,
}

/// One session's planned faults and counters.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) user: String,
    pub(crate) cut: bool,
    pub(crate) view: View,
    /// The positions, counted from 1, of the watch events to drop.
    pub(crate) dropped: Vec<u64>,
    /// How many times all open watches were expired.
    pub(crate) expired: u64,
    /// The number of watch events so far, including dropped events.
    pub(crate) events: u64,
    /// How many writes were requested so far.
    pub(crate) writes: u64,
    pub(crate) rules: Vec<Rule>,
}

impl Plan {
    /// Plans a fault for the nth matching request from now on, counted from 1.
    pub(crate) fn add(&mut self, matcher: Matcher, nth: u64, fault: Fault) {
        assert!(nth > 0, "requests are counted from 1");
        self.rules.push(Rule {
            matcher,
            left: nth,
            fault,
        });
    }

    /// Counts a request, and returns the fault to inject, if any.
    pub(crate) fn meet(&mut self, verb: Verb, key: &Key, subresource: &str) -> Option<Fault> {
        if verb.writes() && !quiet(key) {
            self.writes += 1;
        }
        let mut fault = None;
        for rule in self
            .rules
            .iter_mut()
            .filter(|r| r.left > 0 && r.matcher.holds(verb, key, subresource))
        {
            rule.left -= 1;
            if rule.left == 0 {
                fault = fault.or(Some(rule.fault));
            }
        }
        fault
    }
}
