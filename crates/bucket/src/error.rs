//! The errors of stores as one line: the cause, then the way out.

use std::error::Error;
use std::time::Duration;
use std::{fmt, io, iter};

use http::{HeaderMap, StatusCode, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use object_store::client::{HttpError, HttpErrorKind};
use serde_json::Value;

use crate::text::is_word;

/// Precedes our line in the text of an error. `object_store` wraps responses in private types, so
/// the text is the only way through.
const MARK: &str = "[cause] ";

/// The remedies that name a setting, because each program has its own.
#[derive(Debug)]
pub struct Remedies {
    /// For a server whose CA is not trusted.
    pub unknown_ca: &'static str,
    /// For an endpoint without TLS.
    pub plain_http: &'static str,
    /// For an upload that has timed out.
    pub timeout: &'static str,
    /// For a store that wants the bucket in the host name.
    pub virtual_host: &'static str,
    /// For a bucket in another region, where following it has failed.
    pub region: &'static str,
}

/// A failure that a program can do something about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The file is in cold storage.
    Cold,
    /// The store is full, or its quota is used up.
    Full,
    /// The credentials lack a permission, or the file is locked.
    Forbidden,
    /// The store has accepted a read, and has failed to deliver. It is unavailable, or the file is corrupt.
    Undelivered,
}

impl Fault {
    const ALL: [Self; 4] = [Self::Cold, Self::Full, Self::Forbidden, Self::Undelivered];

    /// The fault behind an error of [`plain`], also if that has got a context since.
    pub fn of(error: &anyhow::Error) -> Option<Self> {
        error.downcast_ref::<Explained>()?.fault
    }

    /// Precedes [`MARK`] in the text of an error.
    const fn tag(self) -> &'static str {
        match self {
            Self::Cold => "[cold]",
            Self::Full => "[full]",
            Self::Forbidden => "[forbidden]",
            Self::Undelivered => "[undelivered]",
        }
    }
}

#[derive(Debug)]
struct Explained {
    line: String,
    fault: Option<Fault>,
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}

impl Error for Explained {}

/// The cause and the way out, without URLs and responses, which may repeat credentials.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub fn plain(error: object_store::Error) -> anyhow::Error {
    if let Some((before, line)) = error.to_string().rsplit_once(MARK) {
        let fault = Fault::ALL.into_iter().find(|it| before.ends_with(it.tag()));
        let line = line.to_owned();
        return Explained { line, fault }.into();
    }
    let cause = root_cause(&error);
    let mut fault = None;
    let remedy = match find::<io::Error>(&error).map(io::Error::kind) {
        _ if find::<HttpError>(&error).is_some() => {
            // A slow network says nothing about the file.
            let is_cut =
                find::<HttpError>(&error).is_some_and(|it| it.kind() != HttpErrorKind::Timeout);
            fault = is_cut.then_some(Fault::Undelivered);
            "the response is incomplete or invalid; check the endpoint and the network"
        }
        Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            fault = Some(Fault::Full);
            "the disk is full: free some space, and run it again"
        }
        Some(io::ErrorKind::PermissionDenied) => {
            fault = Some(Fault::Forbidden);
            "let this user read, write and delete in the folder; check securityContext and the mount options"
        }
        Some(io::ErrorKind::ReadOnlyFilesystem) => "mount the volume writable",
        Some(_) => {
            let is_corrupt = find::<io::Error>(&error).is_some_and(is_device_error);
            fault = is_corrupt.then_some(Fault::Undelivered);
            "check the path and the volume"
        }
        None => "check the URL and the settings of the store",
    };
    let line = format!("{cause}: {remedy}");
    Explained { line, fault }.into()
}

/// `EIO`, or Linux's `EBADMSG` and `EUCLEAN`, with which file systems report a wrong checksum.
fn is_device_error(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(5 | 74 | 117))
}

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

/// The first cause of this type.
pub fn find<E: Error + 'static>(error: &object_store::Error) -> Option<&E> {
    chain(error).find_map(|cause| cause.downcast_ref())
}

/// Whether the store does not support the request.
pub fn is_not_implemented(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotImplemented { .. })
        || find(error).is_some_and(Refusal::is_not_implemented)
}

/// The pause that the store has asked for, if the client has left it to the program.
pub fn requested_pause(error: &object_store::Error) -> Option<Duration> {
    find::<Refusal>(error)?.pause
}

/// Ends where a parser begins to quote its input.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let text = chain(error).last().unwrap_or(error).to_string();
    let text = text.split(['<', '{', '"', '\n']).next().unwrap_or_default();
    text.trim_end_matches([' ', ':'])
        .chars()
        .take(160)
        .collect()
}

/// What a request was for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Login,
    Read,
    Write,
    Delete,
}

/// Explains why no response came, and ends the retries if waiting does not help.
pub(super) fn no_response(
    error: &HttpError,
    action: Action,
    uri: &Uri,
    remedies: &Remedies,
) -> HttpError {
    let mut host = uri.host().unwrap_or_default().to_owned();
    // The client chooses its proxy in the same way. This address has no login.
    let proxy = Matcher::from_env().intercept(uri);
    if let Some(proxy) = proxy.as_ref().and_then(|it| it.uri().authority()) {
        host = format!("{host}, through the proxy {proxy}");
    }
    let permanent = [
        (
            "not valid for name",
            "use an endpoint that the certificate names",
        ),
        (
            "certificate expired",
            "renew the certificate, or correct the node's clock",
        ),
        ("not valid yet", "correct the node's clock"),
        (
            "CaUsedAsEndEntity",
            "the server uses the certificate of an authority; issue one with CA:FALSE for it",
        ),
        ("invalid peer certificate", remedies.unknown_ca),
        (
            "corrupt message",
            "this port does not speak TLS; check the endpoint",
        ),
        ("scheme is not allowed", remedies.plain_http),
    ];
    let cause = root_cause(error);
    let permanent = permanent.into_iter().find(|(text, _)| cause.contains(text));
    let (kind, remedy) = match (permanent, error.kind(), action) {
        (Some((_, remedy)), ..) => (HttpErrorKind::Unknown, remedy),
        (_, kind @ HttpErrorKind::Connect, _) if proxy.is_some() => (
            kind,
            "check that the proxy runs and allows this host, or list the host in NO_PROXY",
        ),
        (_, kind, Action::Login) => (
            kind,
            "the login failed; check that the pod can reach this identity server",
        ),
        (_, kind @ HttpErrorKind::Timeout, Action::Write) => (kind, remedies.timeout),
        (_, kind, _) => (kind, "check the endpoint, and that the pod can reach it"),
    };
    HttpError::new_boxed(kind, format!("{MARK}{cause} ({host}): {remedy}").into())
}

/// The parts of an error response that are safe to print.
#[derive(Debug)]
pub(super) struct Refusal {
    action: Action,
    pub status: StatusCode,
    /// Empty if the response has none.
    pub code: String,
    /// The region of the bucket, if the request was for another one.
    pub region: Option<String>,
    /// How long the store wants no further request.
    pub pause: Option<Duration>,
    remedies: &'static Remedies,
}

impl Refusal {
    pub fn new(
        action: Action,
        status: StatusCode,
        headers: &HeaderMap,
        body: &str,
        remedies: &'static Remedies,
    ) -> Self {
        let header = |name: &str| headers.get(name)?.to_str().ok();
        let element =
            |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let entra = json["error_codes"][0]
            .as_u64()
            .map(|number| format!("AADSTS{number}"));
        let code = first_word([
            element("Code"),
            header("x-ms-error-code"),
            entra.as_deref(),
            json["error"].as_str(),
        ])
        .unwrap_or_default();
        // The response to HEAD has no code.
        let is_elsewhere = matches!(
            (status.as_u16(), code),
            (301 | 307, _)
                | (
                    400,
                    "" | "AuthorizationHeaderMalformed"
                        | "IllegalLocationConstraintException"
                        | "InvalidRegion"
                )
        );
        let region = first_word([header("x-amz-bucket-region"), element("Region")]);
        Self {
            action,
            status,
            code: code.to_owned(),
            pause: None,
            region: region.filter(|_| is_elsewhere).map(str::to_owned),
            remedies,
        }
    }

    pub fn is_write_limit(&self) -> bool {
        self.action == Action::Write && self.status == StatusCode::TOO_MANY_REQUESTS
    }

    /// Alibaba OSS sends this code with status 400.
    fn is_not_implemented(&self) -> bool {
        self.status == StatusCode::NOT_IMPLEMENTED || self.code == "NotImplemented"
    }

    fn fault(&self) -> Option<Fault> {
        match (self.status.as_u16(), self.code.as_str()) {
            _ if self.action == Action::Login => None,
            (_, "InvalidObjectState" | "BlobArchived") => Some(Fault::Cold),
            (507, _) | (_, "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded") => Some(Fault::Full),
            (500 | 502..=504, _) if self.action == Action::Read => Some(Fault::Undelivered),
            (status, _) => (status == 403 || self.is_locked()).then_some(Fault::Forbidden),
        }
    }

    pub fn is_locked(&self) -> bool {
        matches!(
            self.code.as_str(),
            "RetentionPolicyNotMet"
                | "ObjectUnderActiveHold"
                | "ObjectLockedByBucketPolicy"
                | "BlobImmutableDueToPolicy"
                | "BlobImmutableDueToLegalHold"
        )
    }

    fn remedy(&self) -> &'static str {
        match (self.status.as_u16(), self.code.as_str()) {
            (500.., _) if self.action == Action::Login => {
                "the identity server is unavailable; try again later"
            }
            _ if self.action == Action::Login => {
                "the login was refused; check the identity, and that it trusts the pod's service account"
            }
            _ if self.is_not_implemented() => {
                "the store does not support this request; check the endpoint and optional settings"
            }
            (_, "NoSuchBucket" | "ContainerNotFound") => {
                "create the bucket or container, or correct the URL"
            }
            (_, "RequestTimeTooSkewed") => "correct the clock of the node or the store",
            _ if self.fault() == Some(Fault::Cold) => {
                "the file is in cold storage; retrieve it, and exclude the archive from lifecycle rules"
            }
            (_, "ExpiredToken" | "TokenRefreshRequired") => "renew the credentials",
            (_, "SecondLevelDomainForbidden") => self.remedies.virtual_host,
            _ if self.is_locked() => {
                "the file is locked; keep restore points for longer than the lock lasts"
            }
            _ if self.fault() == Some(Fault::Full) => {
                "the store is full; free some space or raise the quota"
            }
            (401, _)
            | (
                _,
                "InvalidAccessKeyId"
                | "SignatureDoesNotMatch"
                | "InvalidToken"
                | "AuthenticationFailed",
            ) => "check the credentials, which the store does not accept",
            (403, _) => match self.action {
                Action::Delete => {
                    "access is denied; allow the credentials to delete, or turn retention off"
                }
                // Backblaze answers so when its storage cap is reached.
                Action::Write => {
                    "access is denied; check the credentials, and allow them to write, or raise the store's quota"
                }
                _ => "access is denied; check the credentials, and allow them to list and read",
            },
            (300..=399, _) | (_, "AuthorizationHeaderMalformed") => {
                "check the region, the endpoint and the key ID"
            }
            (408 | 429 | 500.., _) => "the store is unavailable or overloaded; try again later",
            _ => "check the URL, the endpoint and the settings of the bucket",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(region) = &self.region {
            return write!(
                f,
                "{MARK}wrong region, the bucket is in {region} ({}): {}",
                self.status, self.remedies.region
            );
        }
        let tag = self.fault().map_or("", Fault::tag);
        let comma = if self.code.is_empty() { "" } else { ", " };
        write!(
            f,
            "{tag}{MARK}{}{comma}{}: {}",
            self.status,
            self.code,
            self.remedy()
        )
    }
}

impl Error for Refusal {}

fn first_word<const N: usize>(candidates: [Option<&str>; N]) -> Option<&str> {
    candidates
        .into_iter()
        .flatten()
        .find(|text| text.len() <= 64 && is_word(text))
}
