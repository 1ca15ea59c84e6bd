//! A stand-in for the three clouds: their credentials and rules in front of one [`Bucket`].

use std::sync::{Arc, Mutex, MutexGuard};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, Request};
use md5::{Digest, Md5};

use super::identity::{self, error, header, reply};
use super::{keys, signatures};
use crate::bucket::{Answer, Bucket, serve};

pub const REGION: &str = "eu-central-1";

/// What S3 does with `If-None-Match` in an upload.
#[derive(Clone, Copy, Default)]
pub enum Conditions {
    #[default]
    Checked,
    Ignored,
    Refused(u16),
}

#[derive(Default)]
pub struct State {
    bucket: Bucket,
    pub conditions: Conditions,
    pub no_delete: bool,
    /// The status and code of the next responses, the last one first.
    pub failures: Vec<(u16, &'static str)>,
    pub requests: usize,
}

pub struct Cloud {
    /// Host and port with TLS, and without.
    pub https: String,
    pub http: String,
    state: Arc<Mutex<State>>,
}

impl Cloud {
    pub async fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let answer = move |head, body| shared.lock().unwrap().answer(head, body);
        Self {
            https: serve(
                Some(keys::server_certificate().server(None).into()),
                answer.clone(),
            )
            .await,
            http: serve(None, answer).await,
            state,
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Overrides every address that a backup would use.
    pub fn endpoints(&self) -> String {
        let Self { https, http, .. } = self;
        format!(
            "AWS_ENDPOINT_URL=https://{https} AWS_ENDPOINT_URL_STS=https://{https} AWS_METADATA_ENDPOINT=http://{http} \
             GOOGLE_BASE_URL=https://{https} GCE_METADATA_HOST={http} GCE_METADATA_IP={http} \
             AZURE_STORAGE_ENDPOINT=https://{https} AZURE_AUTHORITY_HOST=https://{https}/ \
             AZURE_MSI_ENDPOINT=http://{http}/metadata/identity/oauth2/token"
        )
    }
}

impl State {
    fn answer(&mut self, head: Parts, body: Bytes) -> Answer {
        self.requests += 1;
        if let Some((status, code)) = self.failures.pop() {
            error(status, code)
        } else if !head.uri.path().starts_with("/backups") {
            identity::answer(&head, &body)
        } else if head.headers.contains_key("x-ms-version") {
            self.azure(&head, body)
        } else if head.headers.contains_key("x-amz-date") {
            self.s3(head, body)
        } else {
            self.google(&head, body)
        }
    }

    /// The bucket has Object Lock with a default retention.
    fn s3(&self, mut head: Parts, body: Bytes) -> Answer {
        match signatures::aws(&head, &body) {
            Err(code) => return error(403, code),
            Ok(REGION) => {}
            Ok(_) => {
                return with_header(
                    error(301, "PermanentRedirect"),
                    "x-amz-bucket-region",
                    REGION,
                );
            }
        }
        if head.method == Method::DELETE && self.no_delete {
            return error(403, "AccessDenied");
        }
        if head.method == Method::PUT {
            match header(&head, "content-md5") {
                "" if head.headers.contains_key("x-amz-checksum-sha256") => {}
                "" => return error(400, "InvalidRequest"),
                given if given == BASE64_STANDARD.encode(Md5::digest(&body)) => {}
                _ => return error(400, "BadDigest"),
            }
            match self.conditions {
                Conditions::Refused(status) if head.headers.contains_key("if-none-match") => {
                    return error(status, "NotImplemented");
                }
                Conditions::Ignored => drop(head.headers.remove("if-none-match")),
                _ => {}
            }
        }
        self.bucket.answer(&head, body)
    }

    fn google(&self, head: &Parts, body: Bytes) -> Answer {
        if !signatures::google(head) {
            return error(401, "AuthenticationRequired");
        }
        // To replace an object takes the permission to delete it.
        let replaces = head.method == Method::PUT && self.ask(Method::HEAD, head.uri.path()) == 200;
        if self.no_delete && (replaces || head.method == Method::DELETE) {
            return error(403, "AccessDenied");
        }
        self.bucket.answer(head, body)
    }

    fn azure(&self, head: &Parts, body: Bytes) -> Answer {
        let error = |status, code| with_header(error(status, code), "x-ms-error-code", code);
        if !signatures::azure(head) {
            return error(403, "AuthenticationFailed");
        }
        if head.method == Method::POST {
            return self.azure_batch(str::from_utf8(&body).unwrap());
        }
        match self.bucket.answer(head, body) {
            answer if answer.status() == 412 => error(409, "BlobAlreadyExists"),
            answer if answer.status() == 404 => error(404, "BlobNotFound"),
            answer => answer,
        }
    }

    fn azure_batch(&self, body: &str) -> Answer {
        let paths = body
            .lines()
            .filter_map(|line| line.strip_prefix("DELETE ")?.split(' ').next());
        let parts = paths.enumerate().map(|(id, path)| {
            let outcome = if self.no_delete {
                "403 Forbidden\r\n\r\n<Error><Code>AuthorizationPermissionMismatch</Code></Error>"
            } else if self.ask(Method::HEAD, path) == 404 {
                "404 The specified blob does not exist.\r\n"
            } else {
                self.ask(Method::DELETE, path);
                "202 Accepted\r\n"
            };
            format!("--batch\r\nContent-Type: application/http\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {outcome}\r\n")
        });
        let body = parts.chain(["--batch--".to_owned()]).collect();
        with_header(
            reply(202, body),
            "content-type",
            "multipart/mixed; boundary=batch",
        )
    }

    fn ask(&self, method: Method, path: &str) -> u16 {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .body(())
            .unwrap();
        self.bucket
            .answer(&request.into_parts().0, Bytes::new())
            .status()
            .as_u16()
    }
}

fn with_header(mut answer: Answer, name: &'static str, value: &str) -> Answer {
    answer.headers_mut().insert(name, value.parse().unwrap());
    answer
}
