//! Errors of a broker. They arrive as text only, so they are classified by prefix (observed on 0.0.22).

use rivven_contract::foreign::NO_SPACE;
use rivven_protocol::Response;

/// Classes of refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    NotFound,
    AlreadyExists,
    Invalid,
    Unauthorized,
    LoggedOut,
    NotLeader,
    DiskFull,
    OverQuota,
    Overloaded,
    Other,
}

const PREFIXES: &[(&str, Class)] = &[
    ("Topic not found", Class::NotFound),
    ("UNKNOWN_TOPIC_OR_PARTITION", Class::NotFound),
    ("UNKNOWN_TOPIC", Class::NotFound),
    ("INVALID_TOPIC_NAME", Class::Invalid),
    ("INVALID_PARTITION_COUNT", Class::Invalid),
    ("INVALID_PARTITIONS", Class::Invalid),
    ("INVALID_PARTITION", Class::Invalid),
    ("INVALID_CONFIG", Class::Invalid),
    ("AUTHENTICATION_REQUIRED", Class::Unauthorized),
    ("Authentication failed", Class::Unauthorized),
    ("AUTHORIZATION_FAILED", Class::Unauthorized),
    ("TOPIC_AUTHORIZATION_FAILED", Class::Unauthorized),
    ("GROUP_AUTHORIZATION_FAILED", Class::Unauthorized),
    ("CLUSTER_AUTHORIZATION_FAILED", Class::Unauthorized),
    ("TRANSACTIONAL_ID_AUTHORIZATION_FAILED", Class::Unauthorized),
    ("SCRAM_FAILED", Class::Unauthorized),
    ("SESSION_EXPIRED", Class::LoggedOut),
    ("INVALID_SESSION", Class::LoggedOut),
    ("NOT_LEADER_FOR_PARTITION", Class::NotLeader),
    ("FENCED_LEADER_EPOCH", Class::NotLeader),
    ("Not leader", Class::NotLeader),
    ("Not the leader", Class::NotLeader),
    (Refused::DISK_FULL, Class::DiskFull),
    (Refused::QUOTA_EXCEEDED, Class::OverQuota),
    ("RATE_LIMIT_EXCEEDED", Class::Overloaded),
    ("BUFFER_FULL", Class::Overloaded),
    ("WAL_ERROR", Class::Overloaded),
];

impl Class {
    /// Classifies an error message from the broker.
    pub fn of(message: &str) -> Self {
        match PREFIXES
            .iter()
            .find(|(prefix, _)| message.starts_with(prefix))
        {
            Some((_, class)) => *class,
            None if message
                .strip_prefix("I/O error: ")
                .is_some_and(|it| it.starts_with(NO_SPACE)) =>
            {
                Self::DiskFull
            }
            None if message.ends_with("already exists") => Self::AlreadyExists,
            None => Self::Other,
        }
    }
}

/// The broker answered with this error message.
#[derive(Debug, thiserror::Error)]
#[error("the broker refused the request (see its log): {0}")]
pub struct Refused(pub String);

impl Refused {
    /// The code with which the proxy refuses records while the disk is full.
    pub const DISK_FULL: &str = "DISK_FULL";
    /// The code with which the proxy refuses records after an I/O error, until the pod is replaced.
    pub const STORAGE_ERROR: &str = "STORAGE_ERROR";
    /// The code with which the proxy refuses records, partitions and connections that are over a quota.
    pub const QUOTA_EXCEEDED: &str = "QUOTA_EXCEEDED";
    /// What the proxy appends to the broker's "not found" for a topic that was not deleted.
    pub const NOT_OPENED: &str = " (TOPIC_NOT_OPENED)";

    /// Whether the message says that the proxy has paused writes. It has then forwarded none of the
    /// records, so sending them again creates no duplicate.
    pub fn is_pause(message: &str) -> bool {
        let codes = [Self::DISK_FULL, Self::STORAGE_ERROR, Self::QUOTA_EXCEEDED];
        codes.iter().any(|code| message.starts_with(code))
    }

    /// Whether the message says that a consumer group is unknown, as it is until its first commit.
    pub fn is_unknown_group(message: &str) -> bool {
        message.starts_with("Consumer group")
    }

    /// Whether the topic is on the volume, but the broker could not open it.
    pub fn is_not_opened(error: &anyhow::Error) -> bool {
        matches!(error.downcast_ref(), Some(Self(message)) if message.ends_with(Self::NOT_OPENED))
    }

    /// Whether the error is a refusal of this class.
    pub fn is(error: &anyhow::Error, class: Class) -> bool {
        matches!(error.downcast_ref(), Some(Self(message)) if Class::of(message) == class)
    }

    /// Whether the response would have exceeded the protocol's 10 MiB.
    pub fn is_too_large(error: &anyhow::Error) -> bool {
        matches!(error.downcast_ref(), Some(Self(message)) if message.contains("response send failed"))
    }
}

/// The broker ignored a request and closes the connection. Any request may be repeated on a new one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RateLimited(pub(crate) String);

/// The client lacks a login or a right, so the request had no effect. This is not a [`Refused`],
/// because it says nothing about a topic or a record.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub(crate) String);

impl Denied {
    /// Returns the response, unless it denies the request.
    pub fn check(response: Response) -> Result<Response, Self> {
        let Response::Error { message } = &response else {
            return Ok(response);
        };
        let remedy = match Class::of(message) {
            Class::Unauthorized if message.contains("AUTHORIZATION_FAILED") => {
                "grant the right; a new one can take two minutes to apply"
            }
            Class::Unauthorized => "log in with RIVVEN_USERNAME and RIVVEN_PASSWORD_FILE",
            Class::LoggedOut => "connect again",
            _ => return Ok(response),
        };
        let message = format!("the broker denied the request ({message}): {remedy}");
        Err(Self(message))
    }
}
