//! How a request ends.

use hyper::header::{
    ALLOW, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Published,
    /// The health check of a load balancer.
    Probe,
    Challenge,
    Invalid,
    Unauthorized,
    Expired,
    NotGzip,
    WrongMethod,
    TooSlow,
    TooLarge(Limit),
    RateLimited,
    Overloaded,
    Unavailable,
    /// The connection was closed to make room for a newer one, so no response is sent.
    Displaced,
}

/// The limit that a body has exceeded.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Limit {
    /// `max_body_bytes`, and a higher value may admit the body.
    Setting,
    /// The size of a record, which no setting raises.
    Record,
    /// The size of a record, once the body is wrapped with its headers.
    Wrapped,
}

impl Limit {
    /// The cause and its remedy, for both the sender and the status.
    pub(super) const fn advice(self) -> &'static str {
        match self {
            Self::Setting => {
                "the body is larger than max_body_bytes: send less, or raise that setting"
            }
            Self::Record => {
                "the body is larger than 8 MiB, the most that a record holds: send less"
            }
            Self::Wrapped => {
                "the body is larger than 8 MiB once it is wrapped in JSON with its headers: send less, or remove keep_headers"
            }
        }
    }
}

impl Outcome {
    /// One outcome for each label.
    pub(super) const ALL: [Self; 14] = [
        Self::Published,
        Self::Probe,
        Self::Challenge,
        Self::Invalid,
        Self::Unauthorized,
        Self::Expired,
        Self::NotGzip,
        Self::WrongMethod,
        Self::TooSlow,
        Self::TooLarge(Limit::Setting),
        Self::RateLimited,
        Self::Overloaded,
        Self::Unavailable,
        Self::Displaced,
    ];

    /// The outcome's label in the metrics.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Published => "published",
            Self::Probe => "probe",
            Self::Challenge => "challenge",
            Self::Invalid => "invalid",
            Self::Unauthorized => "unauthorized",
            Self::Expired => "expired",
            Self::NotGzip => "not_gzip",
            Self::WrongMethod => "wrong_method",
            Self::TooSlow => "too_slow",
            Self::TooLarge(_) => "too_large",
            Self::RateLimited => "rate_limited",
            Self::Overloaded => "overloaded",
            Self::Unavailable => "unavailable",
            Self::Displaced => "displaced",
        }
    }

    pub(super) fn response(self) -> Response<String> {
        let retry = |seconds| Some((RETRY_AFTER, seconds));
        let (status, header, text) = match self {
            // Knative takes any text for a failed delivery, and Slack takes it for an instruction.
            Self::Published => return Response::new(String::new()),
            Self::Probe | Self::Challenge => (StatusCode::OK, None, "send events by POST or PUT"),
            Self::Invalid => (
                StatusCode::BAD_REQUEST,
                None,
                "the request needs a complete body, and the header that key_header names",
            ),
            Self::Unauthorized => (
                StatusCode::UNAUTHORIZED,
                Some((WWW_AUTHENTICATE, "Bearer")),
                "the token or the signature is missing or wrong",
            ),
            Self::Expired => (
                StatusCode::UNAUTHORIZED,
                Some((WWW_AUTHENTICATE, "Bearer")),
                "the signature's time is not within signature.max_age_secs: sign it again",
            ),
            Self::NotGzip => (
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                None,
                "the body is encoded, but not as valid gzip: use gzip or no encoding",
            ),
            Self::WrongMethod => (
                StatusCode::METHOD_NOT_ALLOWED,
                Some((ALLOW, "POST, PUT")),
                "use POST or PUT",
            ),
            Self::TooSlow => (
                StatusCode::REQUEST_TIMEOUT,
                None,
                "the body did not arrive within read_timeout_ms: send it again",
            ),
            Self::TooLarge(limit) => (StatusCode::PAYLOAD_TOO_LARGE, None, limit.advice()),
            Self::RateLimited => (
                StatusCode::TOO_MANY_REQUESTS,
                retry("1"),
                "there are more requests than requests_per_second: send it again later",
            ),
            Self::Overloaded | Self::Displaced => (
                StatusCode::SERVICE_UNAVAILABLE,
                retry("1"),
                "too many requests are in progress: send it again later",
            ),
            Self::Unavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                retry("5"),
                "the broker has not confirmed the record: send it again later",
            ),
        };
        let mut response = Response::new(format!("{text}\n"));
        *response.status_mut() = status;
        // A challenge is the client's own text, which no browser may take for a page.
        let plain = [
            (CONTENT_TYPE, "text/plain"),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        for (name, value) in header.into_iter().chain(plain) {
            let value = HeaderValue::from_static(value);
            response.headers_mut().insert(name, value);
        }
        response
    }
}
