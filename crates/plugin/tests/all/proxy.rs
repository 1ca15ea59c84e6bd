//! The plugin behind an HTTP proxy.

use std::io::{Write, copy};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread::spawn;

use crate::status::model;
use crate::terminal::{Terminal, execute, request_head};

/// Starts a proxy to the simulated API server. Returns its address and the requests that it receives.
fn proxy(terminal: &Terminal) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, model) = (listener.local_addr().unwrap(), terminal.server);
    let (sender, requests) = channel();
    spawn(move || {
        for mut client in listener.incoming().flatten() {
            sender.send(request_head(&mut client)).ok();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok();
            let server = TcpStream::connect(model).unwrap();
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                spawn(move || copy(&mut from, &mut to));
            }
        }
    });
    (address.to_string(), requests)
}

fn edit_kubeconfig(terminal: &Terminal, from: &str, to: &str) {
    terminal.file(
        "config",
        &String::from_utf8(terminal.read("config"))
            .unwrap()
            .replace(from, to),
    );
}

#[test]
fn proxy_variables_apply_except_to_loopback() {
    let terminal = Terminal::at(&model());
    let (proxy, requests) = proxy(&terminal);
    let url = format!("me:secret@{proxy}");
    let run = || {
        let variables = [
            ("HTTPS_PROXY", url.as_str()),
            ("HTTP_PROXY", &url),
            ("NO_PROXY", "10.0.0.0/8,"),
        ];
        execute(
            terminal
                .command("backups --context elsewhere")
                .envs(variables),
        )
        .assert(0, &["namespace elsewhere"]);
    };
    run();
    assert_eq!(requests.try_iter().count(), 0);
    edit_kubeconfig(&terminal, "127.0.0.1", "model.localhost");
    run();
    let request = requests.try_recv().unwrap();
    assert!(
        request.starts_with("CONNECT model.localhost:") && request.contains("Basic bWU6c2VjcmV0"),
        "{request}"
    );
}

#[test]
fn the_proxy_of_the_kubeconfig_always_applies() {
    let terminal = Terminal::at(&model());
    let (proxy, requests) = proxy(&terminal);
    edit_kubeconfig(
        &terminal,
        "server:",
        &format!("proxy-url: 'http://{proxy}', server:"),
    );
    execute(terminal.command("backups").env("NO_PROXY", "*")).assert(0, &[]);
    assert!(requests.try_recv().is_ok());
}
