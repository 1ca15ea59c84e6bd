//! A broker that limits the rate of requests, and has more topics than the protocol library accepts.

use rivven_backup::broker::Broker;
use rivven_backup::format::Record;
use rivven_protocol::{Request, Response};
use rivven_test_support::wire::serve;

/// Limits every other request, apart from those that open a connection.
async fn limiting_broker() -> String {
    let mut is_limited = false;
    let answer = move |request| {
        let response = match request {
            Request::Handshake { .. } => Response::HandshakeResult {
                server_version: 2,
                compatible: true,
                message: String::new(),
            },
            Request::Ping => Response::Pong,
            _ if !is_limited => Response::Error {
                message: "RATE_LIMIT_EXCEEDED: Too many requests".to_owned(),
            },
            Request::ListTopics => Response::Topics {
                topics: (0..10_001).map(|number| format!("t{number}")).collect(),
            },
            _ => Response::PublishedBatch {
                base_offset: 7,
                partition: 0,
                record_count: 1,
            },
        };
        if !matches!(response, Response::HandshakeResult { .. }) {
            is_limited = matches!(response, Response::Error { .. });
        }
        response
    };
    serve(answer).await.to_string()
}

#[tokio::test]
async fn reads_and_writes_are_repeated_after_the_rate_limit() {
    let mut broker = Broker::connect(&limiting_broker().await).await.unwrap();
    assert_eq!(broker.topics().await.unwrap().len(), 10_001);
    let written = broker.publish("t0", 0, vec![Record::default()]).await;
    assert_eq!(written.unwrap(), 7);
}
