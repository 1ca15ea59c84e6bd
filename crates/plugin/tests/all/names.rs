//! Unknown and invalid names.

use crate::status::model;
use crate::support::{cluster, released};
use crate::terminal::Terminal;
use serde_json::json;

#[test]
fn the_error_for_an_unknown_name_lists_existing_clusters() {
    let sim = model();
    let terminal = Terminal::at(&sim);
    for command in [
        "status", "nodes", "raft", "check", "logs", "report", "restart", "pause", "resume",
    ] {
        let output = terminal.run(&format!("{command} orderz"));
        let words = "kubectl rivven: no RivvenCluster orderz in namespace default; there is none; to list all namespaces: kubectl rivven status -A\n";
        assert_eq!(
            (output.code, output.err.as_str(), output.out.as_str()),
            (2, words, ""),
            "{command}"
        );
    }
    for name in ["orders", "payments"] {
        let mut object = released();
        object["metadata"]["name"] = json!(name);
        sim.apply(object);
    }
    for command in [
        "status", "nodes", "raft", "check", "logs", "report", "restart", "pause", "resume",
    ] {
        let output = terminal.run(&format!("{command} orderz"));
        let words = "no RivvenCluster orderz in namespace default; there are orders, payments\n";
        assert!(
            output.code == 2 && output.err.ends_with(words),
            "{command}: {output:?}"
        );
    }
    assert!(
        terminal
            .run("status orderz -A")
            .err
            .ends_with("in any namespace; there are orders, payments\n")
    );
    assert_eq!(
        sim.log().of(crate::terminal::USER).writes().0.len(),
        0,
        "nothing was sent"
    );
}

#[test]
fn the_only_cluster_is_the_default_of_commands_that_only_read() {
    let sim = model();
    let terminal = Terminal::at(&sim);
    let mut object = released();
    sim.apply(object.clone());
    let commands = ["check", "logs", "dashboard", "refusals", "topics"];
    for command in commands {
        let [unnamed, named] = ["", "x"].map(|name| terminal.run(&format!("{command} {name}")));
        assert_eq!((unnamed.out, unnamed.err), (named.out, named.err));
    }
    terminal.run("stop").assert_error("<NAME>");
    object["metadata"]["name"] = json!("y");
    sim.apply(object);
    for command in commands {
        terminal.run(command).assert_error("there are x, y");
    }
}

#[test]
fn an_invalid_name_is_rejected_before_any_request() {
    let sim = model();
    let terminal = Terminal::at(&sim);
    let commands = "status nodes raft check logs dashboard report restart pause resume stop start backup verify restore rehearse rebuild";
    let flags = [
        "restore b --into",
        "rehearse x --backup",
        "logs x -c",
        "backups -n",
    ];
    for name in ["a,b", "Nuë", "../x", "x?y", &"a".repeat(254)] {
        for command in commands.split(' ').chain(flags) {
            terminal
                .run(&format!("{command} {name}"))
                .assert(2, &["invalid", "a-z"]);
        }
        for field in [
            "metadata.name",
            "metadata.namespace",
            "spec.storage.storageClassName",
        ] {
            let mut file = cluster(&json!({}));
            *field.split('.').fold(&mut file, |part, key| &mut part[key]) = json!(name);
            terminal.file("x.yaml", &file.to_string());
            terminal
                .run("plan -f x.yaml")
                .assert(2, &[&format!("invalid {field}")]);
        }
        terminal.run(&format!("__complete -n {name} status x"));
    }
    assert_eq!(sim.log().of(crate::terminal::USER).0.len(), 0);
}

#[test]
fn completion_reads_a_flag_in_every_spelling() {
    let sim = model();
    sim.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "logs" } }));
    for (namespace, name) in [("default", "orders"), ("logs", "audit")] {
        let mut object = released();
        object["metadata"] = json!({ "namespace": namespace, "name": name });
        sim.apply(object);
    }
    let terminal = Terminal::at(&sim);
    let complete = |words: &str| {
        let output = terminal.run(&format!("__complete {words}"));
        assert_eq!((output.code, output.err.as_str()), (0, ""), "{words}");
        output.out
    };
    for flag in ["--namespace=logs", "--namespace logs", "-nlogs", "-n=logs"] {
        for words in [
            format!("status {flag} a"),
            format!("{flag} status a"),
            format!("consume topic {flag} --cluster a"),
            format!("consume topic {flag} --cluster=a"),
        ] {
            assert_eq!(complete(&words), "audit\n:4\n", "{words}");
        }
    }
    // The value of a flag is not a command.
    assert!(complete("-n logs resu").starts_with("resume\t"));
    assert_eq!(complete("status o"), "orders\n:4\n");
    assert_eq!(complete("status --context=missing o"), ":4\n");
    assert_eq!(complete("status --kubeconfig=missing o"), ":4\n");
}
