//! Errors of a broker, classified.

use std::fmt::Display;
use std::time::Duration;

use rivven_broker_client::Class;

use super::text::one_line;

/// The failure of a call to a broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No connection.
    #[error("the broker cannot be reached: {0}")]
    Unreachable(String),
    /// No response in time. The call may have taken effect.
    #[error("the broker did not answer within {0:?}")]
    Timeout(Duration),
    /// The response is malformed or unexpected.
    #[error("the broker's answer is invalid: {0}")]
    Protocol(String),
    /// The broker rejected the request.
    #[error("{words}")]
    Refused {
        /// The class.
        class: Class,
        /// The broker's message, as one short line.
        words: String,
    },
}

impl Error {
    #[allow(
        clippy::needless_pass_by_value,
        reason = "the signature of what maps errors"
    )]
    pub(super) fn unreachable(why: impl Display) -> Self {
        Self::Unreachable(one_line(&why.to_string()))
    }

    /// Sanitizes the reason, because decoder errors quote the response.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "the signature of what maps errors"
    )]
    pub(super) fn protocol(why: impl Display) -> Self {
        Self::Protocol(one_line(&why.to_string()))
    }

    /// Classifies an error message from the broker.
    pub fn refused(words: impl AsRef<str>) -> Self {
        let words = words.as_ref().trim();
        Self::Refused {
            class: Class::of(words),
            words: one_line(words),
        }
    }

    /// Returns the error for a throttled request.
    pub fn throttled(wait: Duration, what: &str) -> Self {
        Self::Refused {
            class: Class::Overloaded,
            words: one_line(&format!("throttled for {wait:?}: {what}")),
        }
    }

    /// The metric label. A closed set.
    pub const fn category(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Timeout(_) => "timeout",
            Self::Protocol(_) => "protocol",
            Self::Refused { class, .. } => match class {
                Class::NotFound => "not_found",
                Class::AlreadyExists => "already_exists",
                Class::Invalid => "invalid",
                Class::Unauthorized => "unauthorized",
                Class::LoggedOut => "logged_out",
                Class::NotLeader => "not_leader",
                Class::DiskFull => "disk_full",
                Class::Overloaded => "overloaded",
                Class::OverQuota | Class::Other => "refused",
            },
        }
    }

    /// The topic does not exist.
    pub const fn is_not_found(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                class: Class::NotFound,
                ..
            }
        )
    }

    /// The broker could not write to its disk.
    pub(crate) fn is_storage_failure(&self) -> bool {
        let signs = ["(os error ", "I/O error", "IO error", "WAL"];
        matches!(self, Self::Refused { words, .. } if signs.iter().any(|sign| words.contains(sign)))
    }

    /// The topic exists.
    pub const fn is_already_exists(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                class: Class::AlreadyExists,
                ..
            }
        )
    }

    /// Another broker is the leader, so the cached leader is stale.
    pub const fn is_not_leader(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                class: Class::NotLeader,
                ..
            }
        )
    }

    /// The broker rejected the request, and an immediate retry would not help.
    pub const fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { class, .. } if !matches!(class, Class::NotLeader | Class::Overloaded | Class::LoggedOut))
    }

    /// Authentication or authorization failed.
    pub const fn is_unauthorized(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                class: Class::Unauthorized,
                ..
            }
        )
    }

    /// The operator's session has expired, so the request had no effect.
    pub const fn is_logged_out(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                class: Class::LoggedOut,
                ..
            }
        )
    }

    /// The request was rejected before it could take effect. After a full disk or a timeout it may
    /// be partly applied, and a former leader cannot know the outcome of an earlier request.
    pub const fn took_no_effect(&self) -> bool {
        use Class::{AlreadyExists, Invalid, LoggedOut, OverQuota, Unauthorized};
        matches!(
            self,
            Self::Refused {
                class: AlreadyExists | Invalid | Unauthorized | LoggedOut | OverQuota,
                ..
            }
        )
    }

    /// The connection is unusable after a transport error, a protocol error or session expiry.
    pub const fn breaks_session(&self) -> bool {
        matches!(
            self,
            Self::Unreachable(_) | Self::Timeout(_) | Self::Protocol(_)
        ) || self.is_logged_out()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_messages_are_classified() {
        for (words, category) in [
            ("Topic 'orders' already exists", "already_exists"),
            ("Topic not found: orders", "not_found"),
            (
                "UNKNOWN_TOPIC_OR_PARTITION: Topic 'orders' not found",
                "not_found",
            ),
            ("UNKNOWN_TOPIC: topic 'orders' does not exist", "not_found"),
            ("INVALID_TOPIC_NAME: bad", "invalid"),
            (
                "INVALID_PARTITION_COUNT: must be between 1 and 1000, got 2000",
                "invalid",
            ),
            (
                "INVALID_PARTITIONS: New partition count 2 must be greater than current count 3",
                "invalid",
            ),
            (
                "INVALID_PARTITION: Invalid partition 7: must be < 3",
                "invalid",
            ),
            ("INVALID_CONFIG: Unknown configuration key: x", "invalid"),
            (
                "AUTHENTICATION_REQUIRED: Please authenticate first",
                "unauthorized",
            ),
            ("Authentication failed", "unauthorized"),
            ("AUTHORIZATION_FAILED: no", "unauthorized"),
            ("SCRAM_FAILED: no", "unauthorized"),
            ("SESSION_EXPIRED: Please re-authenticate", "logged_out"),
            ("NOT_LEADER_FOR_PARTITION: x", "not_leader"),
            ("FENCED_LEADER_EPOCH: x", "not_leader"),
            ("Not leader", "not_leader"),
            ("Not the leader - cannot transfer leadership", "not_leader"),
            (
                "I/O error: No space left on device (os error 28)",
                "disk_full",
            ),
            ("RATE_LIMIT_EXCEEDED: x", "overloaded"),
            ("BUFFER_FULL: x", "overloaded"),
            ("WAL_ERROR: x", "overloaded"),
            ("Consumer group 'g' not found", "refused"),
        ] {
            assert_eq!(Error::refused(words).category(), category, "{words}");
        }
    }

    #[test]
    fn the_rate_limit_is_no_refusal() {
        assert!(!Error::refused("RATE_LIMIT_EXCEEDED: Too many requests").is_refusal());
    }

    #[test]
    fn error_messages_are_truncated_to_one_line() {
        let words = format!(
            "Topic not found: a\nERROR forged line {}",
            "x ".repeat(1_000_000)
        );
        let error = Error::refused(words);
        assert!(error.is_not_found());
        assert!(
            !error.to_string().contains('\n') && error.to_string().chars().count() <= 310,
            "{error}"
        );
        assert!(
            Error::refused(format!("Topic '{}' already exists", "x".repeat(1000)))
                .is_already_exists()
        );
    }
}
