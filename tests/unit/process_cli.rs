//! Parsing of the operator's command line.

use clap::Parser;
use clap::error::ErrorKind;
use rivven_operator::process::cli::{BrokerAccess, Cli, Command, LogFormat, Namespaces};

fn parse(arguments: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(std::iter::once("rivven-operator").chain(arguments.split_whitespace()))
}

#[test]
fn flags_have_the_documented_defaults() {
    let run = parse("").unwrap().run;
    assert_eq!(run.metrics_addr.to_string(), "0.0.0.0:8080");
    assert_eq!(run.health_addr.to_string(), "0.0.0.0:8081");
    assert!(run.leader_election && run.namespaces.is_all());
    assert_eq!(
        (run.broker_access, run.log_format),
        (BrokerAccess::Auto, LogFormat::Text)
    );
    assert_eq!(
        (run.cluster_domain.as_str(), run.resync().as_secs()),
        ("cluster.local", 300)
    );
    assert_eq!(run.volume_figures_account, "", "kubelets are not asked");
    assert_eq!(
        (run.lease_name.as_str(), run.lease_namespace.as_str()),
        ("rivven-operator", "default")
    );
}

#[test]
fn the_leader_election_flag_takes_an_optional_value() {
    for (written, meant) in [
        ("--leader-election", true),
        ("--leader-election=true", true),
        ("--leader-election=false", false),
        ("--leader-election=0", false),
        ("--leader-election --namespace a", true),
    ] {
        assert_eq!(
            parse(written).unwrap().run.leader_election,
            meant,
            "{written}"
        );
    }
    assert!(parse("--leader-election=perhaps").is_err());
}

#[test]
fn the_namespace_list_is_parsed_and_validated() {
    let list = |text: &str| text.parse::<Namespaces>();
    assert!(list("").unwrap().is_all() && list(" ").unwrap().contains("any"));
    let two = list("b, a,b").unwrap();
    assert_eq!(two.names(), ["a", "b"]);
    assert!(two.contains("a") && !two.contains("c"));
    let long = "x".repeat(64);
    // An empty element must not quietly mean "all".
    for wrong in [",", "a,", "A", "a_b", "-a", "a-", "a.b", long.as_str()] {
        assert!(list(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn invalid_arguments_are_refused() {
    for wrong in [
        "--metrics-addr nowhere",
        "--broker-access sideways",
        "--resync-seconds 0",
        "--lease-name Bad_Name",
        "--cluster-domain a..b",
        "--log-format xml",
        "--volume-figures-account Bad_Name",
        "probe",
        "crd --namespace a",
        // An existing topic requires `--text` or `--read`.
        "exchange --broker a:9292 --topic orders",
    ] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn subcommands_are_parsed() {
    assert_eq!(parse("crd").unwrap().command, Some(Command::Crd));
    let Some(Command::Probe(probe)) = parse("probe --url http://a.b.svc:8080/metrics")
        .unwrap()
        .command
    else {
        panic!("not a probe");
    };
    assert_eq!(
        (probe.url.port_u16(), probe.timeout_seconds),
        (Some(8080), 10)
    );
}

#[test]
fn every_flag_of_the_operator_has_an_environment_variable() {
    let help = parse("--help").unwrap_err();
    assert_eq!(help.kind(), ErrorKind::DisplayHelp);
    let help = help.to_string();
    for name in [
        "METRICS_ADDR",
        "HEALTH_ADDR",
        "LEADER_ELECTION",
        "WATCH_NAMESPACE",
        "BROKER_ACCESS",
        "CLUSTER_DOMAIN",
        "RESYNC_SECONDS",
        "VOLUME_FIGURES_ACCOUNT",
        "ALLOWED",
        "LOG_FORMAT",
        "LEASE_NAME",
        "POD_NAMESPACE",
    ] {
        assert!(help.contains(&format!("[env: {name}=")), "{name} in {help}");
    }
}

/// Runs a copy of the binary in an empty folder, as after `cargo install`.
#[test]
fn the_binary_runs_without_the_source_tree() {
    let elsewhere = tempfile::tempdir().unwrap();
    let program = elsewhere.path().join("rivven-operator");
    std::fs::copy(env!("CARGO_BIN_EXE_rivven-operator"), &program).unwrap();
    let run = |arguments: &[&str]| {
        let mut command = std::process::Command::new(&program);
        let output = command
            .args(arguments)
            .current_dir(elsewhere.path())
            .env_clear()
            .output()
            .unwrap();
        (
            output.status.code(),
            [output.stdout, output.stderr]
                .map(|bytes| String::from_utf8(bytes).unwrap())
                .concat(),
        )
    };
    let (code, crds) = run(&["crd"]);
    assert_eq!(
        (
            code,
            crds.matches("kind: CustomResourceDefinition\n").count()
        ),
        (Some(0), 6)
    );
    let (code, help) = run(&["--help"]);
    assert!(
        code == Some(0) && help.contains("Usage: rivven-operator"),
        "{help}"
    );
    // Without a Kubernetes cluster, the operator exits with an error that mentions the kubeconfig.
    let addresses = ["--health-addr=127.0.0.1:0", "--metrics-addr=127.0.0.1:0"];
    let (code, reported) = run(&addresses);
    assert!(
        code == Some(1) && reported.contains("kubeconfig"),
        "{reported}"
    );
}
