//! The HTTP port, and that there is no way around TLS.

use rivven_test_support::wait::in_time;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::support::client::{Client, tcp};
use crate::support::pod::Pod;

#[tokio::test]
async fn only_the_path_of_a_plaintext_request_reaches_the_broker() {
    let pod = Pod::new();
    let listener = TcpListener::bind(pod.broker_http).await.unwrap();
    let _proxy = pod.start_proxy().await;
    let second = "GET /membership HTTP/1.1\r\n\r\n";
    for headers in [
        "",
        "Content-Length: 28\r\n",
        "Connection: upgrade\r\nUpgrade: h2c\r\n",
    ] {
        let broker = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            stream.fill_buf().await.unwrap();
            stream
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .unwrap();
            stream.rest().await
        };
        let mut client = tcp(1, pod.http).await;
        let (received, answer) =
            tokio::join!(in_time(broker), client.http("GET /health", headers, second));
        assert_eq!(
            received,
            format!("GET /health HTTP/1.1\r\nhost: {}\r\n\r\n", pod.broker_http)
        );
        assert_eq!(answer, (204, String::new()));
    }
}
