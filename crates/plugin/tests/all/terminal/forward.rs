//! Emulates the API server's port-forward, to a local port.

use std::net::SocketAddr;

use futures::{SinkExt, StreamExt};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};

pub fn accept(request: Request<Incoming>, to: SocketAddr) -> Response<Body> {
    let mut response = create_response_with_body(&request, Body::empty).unwrap();
    response.headers_mut().insert(
        "sec-websocket-protocol",
        "v4.channel.k8s.io".parse().unwrap(),
    );
    tokio::spawn(relay(request, to));
    response
}

async fn relay(request: Request<Incoming>, to: SocketAddr) -> Option<()> {
    let port: u16 = request
        .uri()
        .query()?
        .rsplit_once("ports=")?
        .1
        .parse()
        .ok()?;
    let stream = TokioIo::new(hyper::upgrade::on(request).await.ok()?);
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
    let frame = |channel: u8, data: &[u8]| Message::binary([&[channel], data].concat());
    // The channels for data and for errors each begin with the port.
    for channel in [0, 1] {
        socket
            .send(frame(channel, &port.to_le_bytes()))
            .await
            .ok()?;
    }
    let mut pod = match TcpStream::connect(to).await {
        Ok(pod) => pod,
        Err(error) => {
            let cause = format!("error forwarding port {port}: {error}");
            socket.send(frame(1, cause.as_bytes())).await.ok()?;
            return socket.close(None).await.ok();
        }
    };
    pod.set_nodelay(true).ok()?;
    let mut buffer = vec![0; 4096];
    loop {
        tokio::select! {
            message = socket.next() => pod.write_all(message?.ok()?.into_data().get(1..)?).await.ok()?,
            read = pod.read(&mut buffer) => match read.ok()? {
                0 => return socket.close(None).await.ok(),
                length => socket.send(frame(0, &buffer[..length])).await.ok()?,
            },
        }
    }
}
