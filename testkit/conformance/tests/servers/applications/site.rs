//! A broker with or without the proxy.

use anyhow::{Result, ensure};
use rivven_client::Client;
use rivven_protocol::{Request, Response};
use rivven_test_support::process::{address, data_directory};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::servers::Released;
use rivven_test_support::wait::in_time;
use rivven_test_support::wire::exchange;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

pub(crate) const NO_KEY: Option<&str> = None;
pub(crate) const SHORT_IDLE_TIME: &[(&str, &str)] = &[("RIVVEN_IDLE_TIMEOUT_SECS", "3")];
pub(crate) const SMALL_SEGMENTS: &[(&str, &str)] =
    &[("RIVVEN_MAX_SEGMENT_SIZE", "4096"), ("RUST_LOG", "info")];

/// Has the topics `orders` and `audit` with one partition, and `wide` with three.
pub(crate) struct Site {
    pub(crate) address: String,
    proxy: Option<Proxy>,
    pub(crate) broker: Released,
}

/// On the bare broker, the check's error must contain `symptom`.
pub(crate) async fn compare(
    symptom: &str,
    settings: &[(&str, &str)],
    check: impl AsyncFn(&mut Site) -> Result<()>,
) {
    let run = async |is_proxied| {
        let mut site = Site::start(settings, is_proxied).await.unwrap();
        (in_time(Box::pin(check(&mut site))).await, site)
    };
    let ((bare, _bare), (proxied, _proxied)) = tokio::join!(run(false), run(true));
    proxied.expect("through the proxy");
    let fault = bare
        .expect_err("this broker does not need the workaround")
        .to_string();
    assert!(fault.contains(symptom), "another fault: {fault}");
}

impl Site {
    async fn start(settings: &[(&str, &str)], is_proxied: bool) -> Result<Self> {
        let broker = Released::start_at(data_directory(), [address(), address()], settings).await;
        let mut proxy = None;
        if is_proxied {
            let flags = ["--enforce-max-message-bytes"];
            proxy = Some(Proxy::start(env!("CARGO_BIN_EXE_conformance"), &broker, &flags).await);
        }
        let address = proxy
            .as_ref()
            .map_or(broker.address, |it| it.address)
            .to_string();
        let site = Self {
            address,
            proxy,
            broker,
        };
        let mut client = site.client().await?;
        for (topic, partitions) in [("orders", 1), ("audit", 1), ("wide", 3)] {
            client.create_topic(topic, Some(partitions)).await?;
        }
        Ok(site)
    }

    pub(crate) async fn client(&self) -> Result<Client> {
        Ok(Client::connect(&self.address).await?)
    }

    pub(crate) async fn request(&self, request: &Request) -> Result<Response> {
        let mut stream = TcpStream::connect(&self.address).await?;
        Ok(exchange(&mut stream, request, |_| {}).await?)
    }

    pub(crate) async fn configure(&self, key: &str, value: &str) -> Result<()> {
        let mut client = self.client().await?;
        client
            .alter_topic_config("orders", &[(key, Some(value))])
            .await?;
        Ok(())
    }

    /// Kills the whole pod, and starts it again.
    pub(crate) async fn restart(&mut self) {
        self.broker.restart().await;
        if let Some(proxy) = &mut self.proxy {
            proxy.restart().await;
        }
    }

    /// Waits until the broker has closed all connections that are idle now.
    pub(crate) async fn idle(&self) -> Result<()> {
        // Twice, so that an older connection is not closed in the same moment.
        for _ in 0..2 {
            let _ = TcpStream::connect(self.broker.address)
                .await?
                .read_u8()
                .await;
        }
        Ok(())
    }

    /// Reads as the published consumers do: on from the last record, for as long as something comes.
    pub(crate) async fn committed(&self, topic: &str) -> Result<Vec<String>> {
        let (mut client, mut values, mut next) = (self.client().await?, Vec::new(), 0);
        loop {
            let page = client.consume_read_committed(topic, 0, next, 10).await?;
            let Some(last) = page.last() else {
                return Ok(values);
            };
            next = last.offset + 1;
            values.extend(
                page.iter()
                    .map(|it| String::from_utf8_lossy(&it.value).into_owned()),
            );
        }
    }

    pub(crate) async fn has(&self, topic: &str, expected: &[&str]) -> Result<()> {
        let values = self.committed(topic).await?;
        ensure!(values == expected, "{topic} has {values:?}");
        Ok(())
    }
}

pub(crate) fn refused(answer: impl std::fmt::Debug, reason: &str) -> Result<()> {
    let answer = format!("{answer:?}");
    ensure!(answer.contains(reason), "not refused: {answer}");
    Ok(())
}
