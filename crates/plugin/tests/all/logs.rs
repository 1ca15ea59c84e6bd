//! `kubectl rivven logs`: the merged logs of all brokers.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::terminal::{NO_ANSWER, Terminal};
use rivven_sim::Sim;
use serde_json::json;

/// Creates two brokers with logs.
fn logging() -> Terminal {
    let sim = Sim::new(1);
    for ordinal in 0..2 {
        let containers = ["rivven", "tls-proxy"].map(|name| json!({ "name": name, "image": name }));
        sim.apply(json!({
            "apiVersion": "v1", "kind": "Pod", "spec": { "containers": containers },
            "metadata": { "name": format!("rivven-x-{ordinal}"), "labels": { "rivven.io/cluster": "x" } },
        }));
    }
    let terminal = Terminal::at(&sim);
    terminal.log(
        "rivven-x-0",
        "2026-01-01T00:00:01.1Z first\n2026-01-01T00:00:01.12Z \u{1b}[32mthird\u{1b}[0m\u{7}\n",
    );
    terminal.log("rivven-x-1", "2026-01-01T00:00:01.11Z second\n");
    terminal
}

#[test]
fn lines_of_all_brokers_are_merged_by_time() {
    let terminal = logging();
    let output = terminal.run("logs x");
    assert_eq!(
        (output.code, output.out.as_str()),
        (0, "0 | first\n1 | second\n0 | third\n")
    );
    assert_eq!(terminal.run("logs x --broker 1").out, "1 | second\n");
    let none = terminal.run("logs y");
    none.assert_error("no RivvenCluster y in namespace default");
    let none = terminal.run("logs x --broker 7");
    none.assert_error("no RivvenCluster x in namespace default");
}

#[test]
fn a_dead_node_does_not_hide_the_logs_of_other_brokers() {
    let terminal = logging();
    terminal.log("rivven-x-0", NO_ANSWER);
    let output = terminal.run("logs x");
    assert_eq!((output.code, output.out.as_str()), (1, "1 | second\n"));
    assert_eq!(
        output.err,
        "kubectl rivven: the log of broker 0 is missing: dial tcp 10.0.0.3:10250: i/o timeout\n"
    );
}

#[test]
fn following_logs_prints_each_line_once() {
    let terminal = logging();
    let mut following = terminal
        .command("logs x --follow")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(following.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert_eq!(
        lines.by_ref().take(3).collect::<Vec<_>>(),
        ["0 | first", "1 | second", "0 | third"]
    );
    terminal.log(
        "rivven-x-1",
        "2026-01-01T00:00:01.11Z second\n2026-01-01T00:00:01.2Z fourth\n",
    );
    assert_eq!(lines.next().unwrap(), "1 | fourth");
    following.kill().unwrap();
    following.wait().unwrap();
}

#[test]
fn long_lines_are_wrapped_between_words_except_in_a_pipe() {
    let terminal = logging();
    let line = format!("{}{}", "connection refused ".repeat(9), "é".repeat(100));
    terminal.log("rivven-x-1", &format!("2026-01-01T00:00:02Z {line}\n"));
    let wrapped = terminal.run("logs x");
    wrapped.assert(0, &[]);
    assert_eq!(
        ["connection", "refused", "é"].map(|word| wrapped.out.matches(word).count()),
        [9, 9, 100]
    );
    let piped = crate::terminal::execute(terminal.command("logs x").env_remove("COLUMNS"));
    assert!(piped.out.contains(&line));
}

#[test]
fn the_log_of_the_tls_proxy_is_shown_on_request() {
    let terminal = logging();
    terminal.log(
        "rivven-x-0/tls-proxy",
        "2026-01-01T00:00:02Z handshake failed\n",
    );
    assert!(!terminal.run("logs x").out.contains("handshake"));
    terminal
        .run("logs x -c tls-proxy")
        .assert(0, &["0 | handshake failed"]);
    terminal
        .run("logs x -c other")
        .assert(2, &["no container other"]);
}
