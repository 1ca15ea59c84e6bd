//! The forwarder tells a pod that has vanished from a broker that is slow.

#[cfg(target_os = "linux")]
mod long {
    use std::time::Duration;

    use rivven_protocol::Request;
    use rivven_test_support::process::{Signal, address};
    use rivven_test_support::wait::eventually;
    use rivven_test_support::wire::{consume, create_topic, publish};
    use socket2::{SockFilter, SockRef};
    use tokio::io::copy_bidirectional;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use crate::support::access::assert_contains;
    use crate::support::client::{Client, tcp};
    use crate::support::pod::Pod;

    const DEFAULT_HOLD: Duration = Duration::from_secs(25);

    /// Drops each packet for this socket, so that not even TCP answers.
    fn silence(stream: &TcpStream) {
        const RETURN_ZERO: SockFilter = SockFilter::new(6, 0, 0, 0);
        SockRef::from(stream).attach_filter(&[RETURN_ZERO]).unwrap();
    }

    fn long_poll() -> Request {
        let mut poll = consume("orders", 0, 0);
        if let Request::Consume { max_wait_ms, .. } = &mut poll {
            *max_wait_ms = Some(30_000);
        }
        poll
    }

    #[tokio::test]
    async fn a_silent_pod_is_left_within_the_hold() {
        let mut pod = Pod::inspecting();
        let _running = pod.start_on_volume().await;
        let (forwarder, local) = pod.forward_as("shop", &[]).await;
        let old_pod = TcpListener::bind(address()).await.unwrap();
        pod.write("shop/address", &old_pod.local_addr().unwrap().to_string());
        let mut silent = Vec::new();
        let mut connect = async |first: Option<Request>| {
            let mut application = tcp(1, local).await;
            let (mut link, _) = old_pod.accept().await.unwrap();
            if let Some(first) = first {
                let mut proxy = pod.stranger().await;
                tokio::select! {
                    _ = application.ok(&first) => {}
                    ended = copy_bidirectional(&mut link, &mut proxy) => panic!("{ended:?}"),
                }
                // The kernel would send an unacknowledged answer again, and that is a sign of life.
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            silence(&link);
            silent.push(link);
            application
        };
        let mut idle = connect(Some(create_topic("orders", 1))).await;
        // The long limit for a large request must end with its answer.
        let mut reader = connect(Some(publish("orders", 0, vec![0; 1 << 20]))).await;
        let mut writer = connect(Some(Request::Ping)).await;
        let mut new = connect(None).await;
        pod.write("shop/address", &pod.listen.to_string());

        let record = publish("orders", 0, "x");
        let all = async { tokio::join!(reader.ping(), writer.request(&record), new.ok(&record)) };
        let (has_read, written, _) = timeout(DEFAULT_HOLD, all).await.unwrap();
        assert!(has_read && written.is_err());
        let noticed = || {
            forwarder
                .log()
                .matches("WARN the broker's pod has stopped responding")
                .count()
        };
        let all_three = eventually("a warning for each link", async || noticed() == 3);
        timeout(DEFAULT_HOLD, all_three).await.unwrap();
        idle.ok(&record).await;
        assert_eq!(pod.stored_orders().await, 3);
    }

    #[tokio::test]
    async fn a_slow_broker_keeps_its_connections() {
        let mut pod = Pod::inspecting();
        let (_proxy, broker) = pod.start_on_volume().await;
        pod.direct().await.ok(&create_topic("orders", 1)).await;
        let (forwarder, local) = pod.forward_as("shop", &[]).await;
        let (mut reader, mut small, mut large) =
            tokio::join!(tcp(1, local), tcp(1, local), tcp(1, local));
        assert!(reader.ping().await && small.ping().await && large.ping().await);
        reader.submit(&long_poll()).await;
        broker.process.signal(Signal::STOP);
        small.submit(&publish("orders", 0, "x")).await;
        // This record closes the proxy's receive window.
        large.submit(&publish("orders", 0, vec![0; 9 << 20])).await;
        timeout(Duration::from_secs(20), large.peek(&mut [0]))
            .await
            .unwrap_err();
        broker.process.signal(Signal::CONT);
        assert_contains(small.answer().await, "Published");
        assert_contains(large.answer().await, "Published");
        reader.answer().await;
        assert!(!forwarder.log().contains("WARN"), "{}", forwarder.log());
    }
}
