//! `rivven-operator exchange` produces a record and consumes it. The cluster chart uses it as its
//! test, and users can try a new cluster without a client.

use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use hyper::body::Bytes;
use rivven_protocol::{Request as Wire, Response};

use crate::broker::calls::access::{Access, BrokerAddress};
use crate::broker::calls::session::{Session, limited};
use crate::broker::error::Error;
use crate::broker::tls::Tls;
use crate::broker::wire::budget::Budget;
use crate::broker::wire::connection::{Connection, unexpected};
use crate::broker::wire::login::Login;

const FIRST_RECORDS: usize = 100;
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// The temporary topic for the test record.
const TOPIC: &str = "rivven-exchange";

/// Writes a record, reads it back and returns its offset. If a topic and a text are `given`, the
/// topic must exist, and the record stays in it.
pub async fn exchange(
    broker: (String, u16),
    tls: Option<Tls>,
    given: Option<(String, String)>,
) -> Result<u64, Error> {
    let session = connect(broker, tls).await?;
    let broker = &session.connection;
    if let Some((topic, text)) = given {
        // Check first, because publishing would auto-create a mistyped topic.
        limited(broker.exchange(Wire::GetMetadata {
            topic: topic.clone(),
        }))
        .await?;
        return limited(write_and_read(broker, &topic, Bytes::from(text))).await;
    }
    let created = limited(broker.exchange(Wire::CreateTopic {
        name: TOPIC.to_owned(),
        partitions: Some(1),
    }))
    .await;
    // An interrupted run may have left the topic behind.
    if let Err(error) = created.as_ref().map(drop)
        && !error.is_already_exists()
    {
        return Err(error.clone());
    }
    let exchanged = limited(write_and_read(
        broker,
        TOPIC,
        Bytes::from_static(b"to be read back"),
    ))
    .await;
    let deleted = limited(broker.exchange(Wire::DeleteTopic {
        name: TOPIC.to_owned(),
    }))
    .await;
    exchanged.and_then(|offset| deleted.map(|_| offset))
}

/// Returns the offsets and values of the first 100 records in a topic's first partition.
pub async fn first_records(
    broker: (String, u16),
    tls: Option<Tls>,
    topic: String,
) -> Result<Vec<(u64, Vec<u8>)>, Error> {
    let session = connect(broker, tls).await?;
    let mut records: Vec<(u64, Vec<u8>)> = Vec::new();
    // The released broker answers each request from one segment only.
    while records.len() < FIRST_RECORDS {
        let read = Wire::Consume {
            topic: topic.clone(),
            partition: 0,
            offset: records
                .last()
                .map_or(0, |(offset, _)| offset.saturating_add(1)),
            max_messages: 100,
            isolation_level: None,
            max_wait_ms: None,
        };
        match limited(session.connection.exchange(read)).await? {
            Response::Messages { messages } if messages.is_empty() => break,
            Response::Messages { messages } => records.extend(
                messages
                    .into_iter()
                    .map(|record| (record.offset, record.value.into())),
            ),
            other => return Err(unexpected("consume", &other)),
        }
    }
    records.truncate(FIRST_RECORDS);
    Ok(records)
}

async fn connect((host, port): (String, u16), tls: Option<Tls>) -> Result<Session, Error> {
    let address = BrokerAddress {
        namespace: String::new(),
        pod: String::new(),
        host,
        client_port: port,
        api_port: 0,
        tls,
        logins: Vec::from_iter(login_from_environment()?),
    };
    let open = || async {
        let session = Session::open(&Access::Direct, &address, "", Budget::default().of(""));
        let mut session = limited(session).await?;
        let refusal = session.refusal.take_if(|_| !address.logins.is_empty());
        refusal.map_or(Ok(session), Err)
    };
    // A Service gets its endpoint a moment after the cluster is Ready, and the proxy a new login a
    // moment after its Secret is written.
    open.retry(ConstantBuilder::new().with_max_times(10))
        .when(|error| matches!(error, Error::Unreachable(_)) || error.is_unauthorized())
        .await
}

/// Reads the same variables as `rivven-backup` and `rivven-worker`.
fn login_from_environment() -> Result<Option<Login>, Error> {
    let Ok(username) = std::env::var("RIVVEN_USERNAME") else {
        return Ok(None);
    };
    let file = std::env::var_os("RIVVEN_PASSWORD_FILE").unwrap_or_default();
    let text = std::fs::read_to_string(file).map_err(|error| {
        Error::refused(format!(
            "RIVVEN_PASSWORD_FILE must name a file with the password: {error}"
        ))
    })?;
    let password = text.trim_end_matches(['\r', '\n']).to_owned();
    Ok(Some(Login::for_proxy(&username, password)))
}

async fn write_and_read(broker: &Connection, topic: &str, value: Bytes) -> Result<u64, Error> {
    let record = Wire::Publish {
        topic: topic.to_owned(),
        partition: Some(0),
        key: None,
        value: value.clone(),
        leader_epoch: None,
    };
    let Response::Published { offset, .. } = broker.exchange(record).await? else {
        return Err(Error::Protocol(
            "an unexpected type of answer to publish".to_owned(),
        ));
    };
    let read = Wire::Consume {
        topic: topic.to_owned(),
        partition: 0,
        offset,
        max_messages: 1,
        isolation_level: None,
        max_wait_ms: u64::try_from(READ_TIMEOUT.as_millis()).ok(),
    };
    match broker.exchange(read).await? {
        Response::Messages { messages }
            if messages
                .iter()
                .any(|read| read.offset == offset && read.value == value) =>
        {
            Ok(offset)
        }
        Response::Messages { .. } => Err(Error::Protocol(
            "the record could not be read back".to_owned(),
        )),
        other => Err(unexpected("consume", &other)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    async fn accept_handshake(listener: TcpListener) -> TcpStream {
        let (mut stream, _) = listener.accept().await.unwrap();
        let length = stream.read_u32().await.unwrap() as usize;
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame).await.unwrap();
        let (_, format, correlation) = Wire::from_wire(&frame).unwrap();
        let accepted = Response::HandshakeResult {
            server_version: rivven_protocol::PROTOCOL_VERSION,
            compatible: true,
            message: String::new(),
        };
        let reply = accepted.to_wire(format, correlation).unwrap();
        let length = u32::try_from(reply.len()).unwrap();
        stream.write_u32(length).await.unwrap();
        stream.write_all(&reply).await.unwrap();
        stream
    }

    #[tokio::test]
    async fn connect_retries_until_the_port_is_open() {
        // A bound socket reserves its port, and refuses connections until it listens.
        let socket = TcpSocket::new_v4().unwrap();
        socket
            .bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
            .unwrap();
        let address = socket.local_addr().unwrap();
        let mut connecting = Box::pin(connect((address.ip().to_string(), address.port()), None));
        // An IP address needs no lookup, so the first poll makes the first attempt.
        assert!(connecting.as_mut().now_or_never().is_none());

        let broker = tokio::spawn(accept_handshake(socket.listen(1).unwrap()));
        assert_eq!(connecting.await.err(), None);
        broker.await.unwrap();
    }
}
