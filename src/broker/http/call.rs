//! Calls to the HTTP API of a broker or a worker.

use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::broker::calls::access::BrokerAddress;
use crate::broker::calls::caller::Caller;
use crate::broker::error::Error;
use crate::broker::token::Token;
use crate::broker::wire::budget::Reserved;

/// The default timeout of a call, including connecting.
const TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_MAX_BYTES: usize = 64 * 1024;
const MAX_SCAN_BYTES: usize = 8 * 1024 * 1024;
const MAX_LINE_BYTES: usize = 4096;

pub(in crate::broker) struct Call<'a> {
    method: Method,
    path: &'static str,
    token: Option<&'a Token>,
    body: Bytes,
    limit: Duration,
    max_bytes: usize,
}

/// An HTTP response.
pub(in crate::broker) struct Answer {
    path: &'static str,
    pub(in crate::broker) status: StatusCode,
    body: Bytes,
    _memory: Reserved,
}

impl<'a> Call<'a> {
    pub(in crate::broker) fn get(path: &'static str) -> Self {
        Self {
            method: Method::GET,
            path,
            token: None,
            body: Bytes::new(),
            limit: TIMEOUT,
            max_bytes: DEFAULT_MAX_BYTES,
        }
    }

    pub(super) fn post(path: &'static str, body: &impl Serialize) -> Result<Self, Error> {
        let body = serde_json::to_vec(body).map_err(Error::protocol)?.into();
        Ok(Self {
            method: Method::POST,
            body,
            ..Self::get(path)
        })
    }

    /// Authenticates with the admin token.
    pub(in crate::broker) fn with(self, token: &'a Token) -> Self {
        Self {
            token: Some(token),
            ..self
        }
    }

    /// Sets the timeout.
    pub(super) fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Limits the size of the response.
    pub(super) fn at_most(self, max_bytes: usize) -> Self {
        Self { max_bytes, ..self }
    }

    pub(in crate::broker) async fn to(
        self,
        caller: &Caller,
        address: &BrokerAddress,
    ) -> Result<Answer, Error> {
        let (path, max_bytes) = (self.path, self.max_bytes);
        self.read(caller, address, |response| async move {
            let status = response.status();
            let size = response
                .body()
                .size_hint()
                .upper()
                .and_then(|length| usize::try_from(length).ok());
            let memory = caller
                .budget
                .of(&address.namespace)
                .reserve(size.unwrap_or(max_bytes).min(max_bytes))
                .await;
            let body = Limited::new(response.into_body(), max_bytes)
                .collect()
                .await;
            let body = body
                .map_err(|error| Error::protocol(format!("{path}: {error}")))?
                .to_bytes();
            Ok(Answer {
                path,
                status,
                body,
                _memory: memory,
            })
        })
        .await
    }

    /// Returns the first response line that starts with `prefix`. Stops there and keeps no other.
    pub(super) async fn line(
        self,
        caller: &Caller,
        address: &BrokerAddress,
        prefix: &str,
    ) -> Result<Option<String>, Error> {
        self.read(caller, address, |response| async move {
            let mut body = Limited::new(response.into_body(), MAX_SCAN_BYTES);
            let mut line = Vec::new();
            while let Some(frame) = body.frame().await {
                let data = frame
                    .map_err(Error::protocol)?
                    .into_data()
                    .unwrap_or_default();
                for byte in data {
                    if byte != b'\n' {
                        line.extend((line.len() < MAX_LINE_BYTES).then_some(byte));
                    } else if line.starts_with(prefix.as_bytes()) {
                        return Ok(Some(String::from_utf8_lossy(&line).into_owned()));
                    } else {
                        line.clear();
                    }
                }
            }
            let found = line.starts_with(prefix.as_bytes());
            Ok(found.then(|| String::from_utf8_lossy(&line).into_owned()))
        })
        .await
    }

    async fn read<T, F>(
        self,
        caller: &Caller,
        address: &BrokerAddress,
        read: impl FnOnce(Response<Incoming>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let limit = self.limit;
        let answer = async {
            let request = self.request(address)?;
            let stream = caller.access.open(address, address.api_port).await?;
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream))
                    .await
                    .map_err(Error::unreachable)?;
            let answer = async {
                read(
                    sender
                        .send_request(request)
                        .await
                        .map_err(Error::unreachable)?,
                )
                .await
            };
            // Drive the connection here instead of spawning it, so that nothing outlives the call.
            tokio::pin!(answer);
            tokio::pin!(connection);
            tokio::select! {
                answer = &mut answer => answer,
                ended = &mut connection => match ended {
                    Ok(()) => answer.await,
                    Err(error) => Err(Error::unreachable(error)),
                },
            }
        };
        // Boxed, because many brokers are called concurrently.
        tokio::time::timeout(limit, Box::pin(answer))
            .await
            .unwrap_or(Err(Error::Timeout(limit)))
    }

    fn request(self, address: &BrokerAddress) -> Result<Request<Full<Bytes>>, Error> {
        let mut request = Request::builder()
            .method(self.method)
            .uri(self.path)
            .header(HOST, &address.host)
            .header(CONTENT_TYPE, "application/json")
            .header(CONNECTION, "close");
        if let Some(token) = self.token {
            request = request.header(AUTHORIZATION, token.bearer());
        }
        request.body(Full::new(self.body)).map_err(Error::protocol)
    }
}

impl Answer {
    /// Parses the body as JSON, regardless of the status.
    pub(in crate::broker) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Error::protocol(format!("{}: {error}", self.path)))
    }

    /// Fails unless the status is 200.
    pub(in crate::broker) fn success(self) -> Result<Self, Error> {
        if self.status == StatusCode::OK {
            return Ok(self);
        }
        Err(refusal(self.path, self.status, &self.body))
    }
}

/// An error body. `/bootstrap` names the field `message` (read in the source of 0.0.22).
#[derive(Deserialize)]
struct Cause {
    #[serde(alias = "message")]
    error: String,
}

fn refusal(path: &str, status: StatusCode, body: &[u8]) -> Error {
    if status == StatusCode::UNAUTHORIZED {
        return Error::refused(format!(
            "AUTHORIZATION_FAILED: {path} rejects the cluster's token"
        ));
    }
    let body = serde_json::from_slice::<Cause>(body);
    Error::refused(body.map_or_else(
        |_| format!("{path} answered {}", status.as_u16()),
        |refusal| refusal.error,
    ))
}

#[cfg(test)]
pub(in crate::broker) mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::broker::calls::access::Access;

    /// Starts a server that always sends this response, claims `length` bytes and never closes.
    pub(in crate::broker) async fn answering(
        status: u16,
        length: usize,
        body: &str,
    ) -> (Caller, BrokerAddress) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let answer = format!("HTTP/1.1 {status} Told\r\ncontent-length: {length}\r\n\r\n{body}");
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let _ = stream.read(&mut request).await;
                let _ = stream.write_all(answer.as_bytes()).await;
                open.push(stream);
            }
        });
        let address = BrokerAddress::example();
        (
            Caller::new(
                Access::Mapped(Arc::new(move |_, _| at)),
                Arc::new(|_, _, _| {}),
            ),
            address,
        )
    }

    #[tokio::test]
    async fn oversized_response_is_rejected() {
        let (caller, address) = answering(200, 1_000_000, &"x".repeat(1_000_000)).await;
        let outcome = Call::get("/health").to(&caller, &address).await;
        assert!(
            outcome
                .err()
                .unwrap()
                .to_string()
                .contains("length limit exceeded")
        );
        assert!(
            Call::get("/health")
                .at_most(1_000_000)
                .to(&caller, &address)
                .await
                .is_ok()
        );
    }

    #[tokio::test]
    async fn error_reason_is_read_from_body_or_status() {
        for (body, expected) in [
            (r#"{"error":"Not leader","code":307}"#, "Not leader"),
            (
                r#"{"success":false,"message":"Bootstrap failed: no","leader_id":null}"#,
                "Bootstrap failed: no",
            ),
            ("<html></html>", "/membership answered 500"),
        ] {
            let (caller, address) = answering(500, body.len(), body).await;
            let answer = Call::get("/membership")
                .to(&caller, &address)
                .await
                .unwrap();
            assert_eq!(answer.success().err().unwrap().to_string(), expected);
        }
    }
}
