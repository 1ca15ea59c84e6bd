//! A session with one broker: a connection after the handshake or login.

use std::time::Duration;

use rivven_protocol::{PROTOCOL_VERSION, Request as Wire, Response};

use super::access::{Access, BrokerAddress};
use crate::broker::error::Error;
use crate::broker::requests::request::Request;
use crate::broker::wire::budget::Allowance;
use crate::broker::wire::connection::{Connection, unexpected};
use crate::broker::wire::login::Login;

/// The timeout of a call. A synchronous call takes about 44 ms on the released broker.
const TIMEOUT: Duration = Duration::from_secs(5);
const CLIENT_ID: &str = "rivven-operator";

pub(in crate::broker) struct Session {
    pub(in crate::broker) connection: Connection,
    pub(in crate::broker) container_id: String,
    /// The authentication error, if any. The broker is still alive and responds to pings.
    pub(in crate::broker) refusal: Option<Error>,
    /// The login for the proxy was known when the session was opened.
    had_proxy_login: bool,
}

impl Session {
    pub(in crate::broker) async fn open(
        access: &Access,
        address: &BrokerAddress,
        container_id: &str,
        allowance: Allowance,
    ) -> Result<Self, Error> {
        let stream = access.open(address, address.client_port).await?;
        Self::over(
            Connection::over(stream, allowance),
            container_id,
            &address.logins,
        )
        .await
    }

    async fn over(
        connection: Connection,
        container_id: &str,
        logins: &[Login],
    ) -> Result<Self, Error> {
        let mut admitted = handshake(&connection).await;
        for login in logins {
            // Log in only if the broker requires it. The proxy answers anybody's handshake.
            if admitted
                .as_ref()
                .map_or_else(Error::is_unauthorized, |()| login.is_for_proxy())
            {
                admitted = login.log_in(&connection, container_id).await;
            }
        }
        let refusal = match admitted {
            Err(error) if error.is_unauthorized() => Some(error),
            admitted => {
                admitted?;
                None
            }
        };
        Ok(Self {
            connection,
            container_id: container_id.to_owned(),
            refusal,
            had_proxy_login: logins.iter().any(Login::is_for_proxy),
        })
    }

    /// Returns true if the session can be reused for this container and these logins.
    pub(super) fn serves(&self, container_id: &str, logins: &[Login]) -> bool {
        self.container_id == container_id
            && !self.connection.is_closed()
            && (self.had_proxy_login || !logins.iter().any(Login::is_for_proxy))
            && !self.can_retry_login(logins)
    }

    /// Returns true if authentication failed and one of the logins remains to be tried.
    pub(super) fn can_retry_login(&self, logins: &[Login]) -> bool {
        self.refusal.is_some()
            && logins
                .iter()
                .any(|login| login.refusal(&self.container_id).is_none())
    }

    pub(super) fn idle(&self) -> Duration {
        self.connection.idle()
    }

    pub(in crate::broker) async fn send<R: Request>(
        &self,
        request: &R,
    ) -> Result<R::Answer, Error> {
        match &self.refusal {
            Some(refusal) if R::NEEDS_LOGIN => Err(refusal.clone()),
            _ => request.send(&self.connection).await,
        }
    }
}

async fn handshake(connection: &Connection) -> Result<(), Error> {
    let hello = Wire::Handshake {
        protocol_version: PROTOCOL_VERSION,
        client_id: CLIENT_ID.to_owned(),
    };
    match connection.exchange(hello).await? {
        Response::HandshakeResult {
            compatible: true, ..
        } => Ok(()),
        Response::HandshakeResult {
            server_version,
            message,
            ..
        } => Err(Error::protocol(format!(
            "the broker speaks protocol version {server_version}, the operator {PROTOCOL_VERSION}: {message}"
        ))),
        other => Err(unexpected("handshake", &other)),
    }
}

/// Applies an overall timeout, because socket timeouts do not cover a hanging port-forward.
pub(in crate::broker) async fn limited<T>(
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout(TIMEOUT, call)
        .await
        .unwrap_or(Err(Error::Timeout(TIMEOUT)))
}

#[cfg(test)]
pub(in crate::broker) mod tests {
    use std::collections::BTreeMap;

    use rivven_protocol::{PartitionMetadata, TopicMetadata};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::broker::requests::descriptions::{DescribeTopic, ListTopics};
    use crate::broker::requests::request::Ping;
    use crate::broker::requests::topic_changes::{AlterTopic, CreateTopic, DeleteTopic};
    use crate::broker::wire::budget::Budget;

    /// Responds to one request with `answer`, and adds `shift` to the correlation id.
    pub(in crate::broker) async fn serve(
        broker: &mut DuplexStream,
        shift: u32,
        answer: impl FnOnce(Wire) -> Response,
    ) {
        let length = broker.read_u32().await.unwrap() as usize;
        let mut frame = vec![0; length];
        broker.read_exact(&mut frame).await.unwrap();
        let (request, format, correlation) = Wire::from_wire(&frame).unwrap();
        let reply = answer(request)
            .to_wire(format, correlation + shift)
            .unwrap();
        broker
            .write_u32(u32::try_from(reply.len()).unwrap())
            .await
            .unwrap();
        broker.write_all(&reply).await.unwrap();
    }

    fn handshake(compatible: bool) -> impl FnOnce(Wire) -> Response {
        move |request| {
            assert!(matches!(
                request,
                Wire::Handshake {
                    protocol_version: PROTOCOL_VERSION,
                    ..
                }
            ));
            Response::HandshakeResult {
                server_version: 2,
                compatible,
                message: "hello".to_owned(),
            }
        }
    }

    async fn connect(stream: DuplexStream, logins: &[Login]) -> Result<Session, Error> {
        Session::over(
            Connection::over(Box::new(stream), Budget::default().of("ns")),
            "c-1",
            logins,
        )
        .await
    }

    pub(in crate::broker) async fn session() -> (Session, DuplexStream) {
        let (near, mut far) = tokio::io::duplex(1024);
        let (session, ()) = tokio::join!(connect(near, &[]), serve(&mut far, 0, handshake(true)));
        (session.unwrap(), far)
    }

    #[tokio::test]
    async fn a_broker_of_another_protocol_is_refused() {
        let (near, mut far) = tokio::io::duplex(1024);
        let (session, ()) = tokio::join!(connect(near, &[]), serve(&mut far, 0, handshake(false)));
        assert!(matches!(session.err(), Some(Error::Protocol(_))));
    }

    #[tokio::test]
    async fn more_than_ten_thousand_topics_are_listed() {
        let (session, mut broker) = session().await;
        let topics: Vec<_> = (0..10_001).map(|number| format!("t{number}")).collect();
        let answer = Response::Topics {
            topics: topics.clone(),
        };
        let (listed, ()) =
            tokio::join!(session.send(&ListTopics), serve(&mut broker, 0, |_| answer));
        assert_eq!(listed, Ok(topics));
    }

    #[tokio::test]
    async fn refusals_are_classified_and_leave_the_session_whole() {
        let (session, mut broker) = session().await;
        let error = Response::Error {
            message: "Topic 'orders' already exists".to_owned(),
        };
        let request = CreateTopic {
            topic: "orders",
            partitions: 3,
        };
        let (outcome, ()) = tokio::join!(session.send(&request), serve(&mut broker, 0, |_| error));
        assert!(outcome.err().unwrap().is_already_exists());
        let throttled = Response::Throttled {
            throttle_time_ms: 100,
            quota_type: "request_rate".to_owned(),
            entity: "default".to_owned(),
        };
        let (outcome, ()) = tokio::join!(session.send(&Ping), serve(&mut broker, 0, |_| throttled));
        assert_eq!(outcome.err().unwrap().category(), "overloaded");
        assert!(!session.connection.is_closed());
    }

    #[tokio::test]
    async fn wrong_response_type_is_a_protocol_error() {
        let (session, mut broker) = session().await;
        let request = DeleteTopic("orders");
        let (outcome, ()) = tokio::join!(
            session.send(&request),
            serve(&mut broker, 0, |_| Response::Pong)
        );
        assert!(matches!(outcome.err(), Some(Error::Protocol(_))));
    }

    #[tokio::test]
    async fn wrong_correlation_id_breaks_the_session() {
        let (session, mut broker) = session().await;
        let (outcome, ()) = tokio::join!(
            session.send(&Ping),
            serve(&mut broker, 7, |_| Response::Pong)
        );
        assert!(outcome.err().unwrap().breaks_session() && session.connection.is_closed());
    }

    #[tokio::test(start_paused = true)]
    async fn late_response_after_timeout_is_discarded() {
        let (session, mut broker) = session().await;
        let outcome = limited(session.send(&Ping)).await;
        assert_eq!(outcome.err(), Some(Error::Timeout(TIMEOUT)));
        let error = Response::Error {
            message: "Topic not found: late".to_owned(),
        };
        let answers = async {
            serve(&mut broker, 0, |_| error).await;
            serve(&mut broker, 0, |_| Response::Pong).await;
        };
        let (outcome, ()) = tokio::join!(session.send(&Ping), answers);
        assert!(outcome.is_ok());
    }

    #[tokio::test]
    async fn pipelined_requests_get_their_own_responses() {
        let (session, mut broker) = session().await;
        let answers = async {
            for _ in 0..3 {
                serve(&mut broker, 0, |request| match request {
                    Wire::Ping => Response::Pong,
                    _ => Response::TopicDeleted,
                })
                .await;
            }
        };
        let (delete, ping) = (DeleteTopic("orders"), Ping);
        let (first, second, third, ()) = tokio::join!(
            session.send(&ping),
            session.send(&delete),
            session.send(&ping),
            answers
        );
        assert!([first, second, third].iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn pending_requests_fail_on_disconnect() {
        let (session, broker) = session().await;
        let gone = async { drop(broker) };
        let (outcome, ()) = tokio::join!(session.send(&Ping), gone);
        assert_eq!(outcome.err().unwrap().category(), "unreachable");
        assert!(session.connection.is_closed());
    }

    #[tokio::test]
    async fn config_of_unknown_topic_is_ignored() {
        let (session, mut broker) = session().await;
        let error = Response::Error {
            message: "Topic not found: orders".to_owned(),
        };
        let answers = async {
            serve(&mut broker, 0, |_| error).await;
            serve(&mut broker, 0, |_| Response::TopicConfigsDescribed {
                configs: Vec::new(),
            })
            .await;
        };
        let request = DescribeTopic {
            topic: "orders",
            replicates: false,
        };
        let (outcome, ()) = tokio::join!(session.send(&request), answers);
        assert!(matches!(outcome, Ok(None)));
    }

    #[tokio::test]
    async fn config_with_invalid_key_is_not_sent() {
        let (session, broker) = session().await;
        drop(broker);
        let entries = BTreeMap::from([
            ("retention.ms".to_owned(), "1".to_owned()),
            ("x".to_owned(), "1".to_owned()),
        ]);
        let outcome = session
            .send(&AlterTopic {
                topic: "orders",
                entries: &entries,
            })
            .await;
        assert_eq!(outcome.err().unwrap().category(), "invalid");
    }

    #[tokio::test]
    async fn an_answer_of_empty_names_is_not_decoded() {
        let (session, mut broker) = session().await;
        let partition = PartitionMetadata::new(0).with_replicas(vec![String::new(); 1_000_000]);
        let topics = vec![TopicMetadata::new("orders", vec![partition])];
        let answer = Response::ClusterMetadata {
            controller_id: None,
            brokers: Vec::new(),
            topics,
        };
        let request = DescribeTopic {
            topic: "orders",
            replicates: true,
        };
        let (outcome, ()) = tokio::join!(session.send(&request), serve(&mut broker, 0, |_| answer));
        assert!(outcome.err().unwrap().to_string().contains("memory"));
    }

    /// Mocks a SCRAM server with these `rounds` and this `last` message. Returns the requests.
    async fn broker(mut stream: DuplexStream, rounds: u32, last: &str) -> Vec<Wire> {
        let mut requests = Vec::new();
        while let Ok(length) = stream.read_u32().await {
            let mut frame = vec![0; length as usize];
            stream.read_exact(&mut frame).await.unwrap();
            let (request, format, correlation) = Wire::from_wire(&frame).unwrap();
            let answer = match &request {
                Wire::Ping => Response::Pong,
                Wire::ScramClientFirst { message } => {
                    let nonce = String::from_utf8_lossy(message)
                        .rsplit_once("r=")
                        .unwrap()
                        .1
                        .to_owned();
                    Response::ScramServerFirst {
                        message: format!("r={nonce}more,s=c2FsdA==,i={rounds}").into(),
                    }
                }
                Wire::ScramClientFinal { .. } => Response::ScramServerFinal {
                    message: last.to_owned().into(),
                    session_id: None,
                    expires_in: None,
                },
                _ => Response::Error {
                    message: "AUTHENTICATION_REQUIRED: Please authenticate first".to_owned(),
                },
            };
            requests.push(request);
            let reply = answer.to_wire(format, correlation).unwrap();
            stream
                .write_u32(u32::try_from(reply.len()).unwrap())
                .await
                .unwrap();
            stream.write_all(&reply).await.unwrap();
        }
        requests
    }

    /// Returns the number of proofs sent to such a broker, and the login error.
    async fn tried(login: &Login, rounds: u32, last: &str) -> (usize, String) {
        let (near, far) = tokio::io::duplex(4096);
        let visit = async {
            let session = connect(near, std::slice::from_ref(login)).await.unwrap();
            assert!(session.send(&Ping).await.is_ok(), "it lives");
            let error = session.send(&ListTopics).await.err().unwrap();
            assert!(error.is_unauthorized() && !error.breaks_session());
            error.to_string()
        };
        let (why, requests) = tokio::join!(visit, broker(far, rounds, last));
        (
            requests
                .iter()
                .filter(|request| matches!(request, Wire::ScramClientFinal { .. }))
                .count(),
            why,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn scram_rejects_bad_iteration_count_and_server_signature() {
        let login = || Login::new("a,b", "pencil");
        let (proofs, why) = tried(&login(), 4095, "").await;
        assert!(proofs == 0 && why.contains("4095 rounds"), "{why}");
        let (proofs, why) = tried(&login(), 2_000_001, "").await;
        assert!(proofs == 0 && why.contains("2000001 rounds"), "{why}");
        for imposter in ["v=", "v=AAAA", "ok"] {
            let (proofs, why) = tried(&login(), 4096, imposter).await;
            assert!(proofs == 1 && why.contains("signature is wrong"), "{why}");
        }
        assert_eq!(format!("{:?}", login()), "Login(…)");
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_that_was_refused_is_not_tried_again_for_a_while() {
        let login = Login::new("a", "pencil");
        let (proofs, why) = tried(&login, 4096, "e=no").await;
        assert!(proofs == 1 && why.ends_with("login: no"), "{why}");
        assert_eq!(
            tried(&login, 4096, "e=no").await,
            (0, why),
            "on a new connection"
        );
        tokio::time::advance(Duration::from_mins(5)).await;
        assert_eq!(tried(&login, 4096, "e=no").await.0, 1);
        assert_eq!(
            tried(&Login::new("a", "pen"), 4096, "e=no").await.0,
            1,
            "another password"
        );
    }
}
