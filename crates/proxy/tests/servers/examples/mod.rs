//! The examples of `docs/run/applications.md`, across a restart of the proxy.

mod orders;

use std::cell::RefCell;
use std::process::Command;

use rivven_client::Client;
use rivven_test_support::process::{Process, Signal, program};
use rivven_test_support::wait::eventually;

use crate::support::pod::Pod;

async fn both_orders_are_committed(pod: &Pod, proxy: &mut Process) {
    let mut direct = Client::connect(&pod.broker.to_string()).await.unwrap();
    for next in [1, 2] {
        eventually("the commit", async || {
            direct.get_offset("billing", "orders", 0).await.unwrap() == Some(next)
        })
        .await;
        if next == 1 {
            proxy.restart();
            direct.publish("orders", "shipped").await.unwrap();
        }
    }
}

#[tokio::test]
async fn rust_produces_and_consumes() {
    let pod = Pod::inspecting();
    let (mut proxy, _broker) = pod.start_with_orders().await;
    let (address, seen) = (pod.listen.to_string(), RefCell::new(Vec::new()));
    orders::produce(&address).await.unwrap();
    tokio::select! {
        ended = orders::consume(&address, |value| seen.borrow_mut().extend_from_slice(value)) => panic!("{ended:?}"),
        () = both_orders_are_committed(&pod, &mut proxy) => {}
    }
    assert_eq!(seen.take(), b"paidshipped");
}

mod with_python_client {
    use super::*;

    #[tokio::test]
    async fn python_produces_and_consumes() {
        let pod = Pod::inspecting();
        let (mut proxy, _broker) = pod.start_with_orders().await;
        let mut command = Command::new(program("RIVVEN_PYTHON_CLIENT", "python-client/bin/python"));
        command.args(["-c", include_str!("orders.py"), &pod.listen.to_string()]);
        let python = Process::start(command, Signal::KILL);
        both_orders_are_committed(&pod, &mut proxy).await;
        assert!(python.log().starts_with("paid\n") && python.log().ends_with("shipped\n"));
    }
}
