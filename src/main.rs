//! The operator's entry point, which only wires its parts together.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use futures::FutureExt;
use kube::{Client, Config};
use rivven_operator::Executor;
use rivven_operator::Observer;
use rivven_operator::api;
use rivven_operator::broker::{self, Access, Brokers};
use rivven_operator::controllers::{self, Context, Scope};
use rivven_operator::errors::cause;
use rivven_operator::k8s::kubelets::Kubelets;
use rivven_operator::process::cli::{
    BrokerAccess, Command, CommandLine, ExchangeArgs, ProbeArgs, RunArgs,
};
use rivven_operator::process::health::Health;
use rivven_operator::process::leader::{self, Elector, Leadership, Timing};
use rivven_operator::process::lease::KubeLease;
use rivven_operator::process::metrics::{CallOutcome, Metrics};
use rivven_operator::process::shutdown::{self, DRAIN, GRACE, Stop};
use rivven_operator::process::untouched::untouched;
use rivven_operator::process::{client, logging, panics, probe, server};
use tokio::runtime::{Builder, Runtime};
use tracing::{error, info};

/// The caches churn through small allocations. With libc's allocator, 50% more stays resident.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(panic = "abort")]
compile_error!("panics must unwind, or one object could stop the operator for all others");

const NAMESPACE_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> ExitCode {
    let line = CommandLine::parse();
    // One thread suffices because the work is I/O-bound. With several, objects are freed far from where they
    // were allocated, which costs processor time and memory.
    let runtime = Builder::new_current_thread()
        // Each lookup of a name takes a thread, and a new process dials all brokers at once.
        .max_blocking_threads(32)
        .enable_all()
        .build();
    let outcome = match (runtime, line.cli.command.clone()) {
        (Err(error), _) => Err(error.into()),
        (Ok(_), Some(Command::Crd)) => print_crds(),
        (Ok(runtime), Some(Command::Probe(args))) => runtime.block_on(run_probe(args)),
        (Ok(runtime), Some(Command::Exchange(args))) => runtime.block_on(exchange(args)),
        (Ok(runtime), None) => run_supervised(&runtime, &line),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("rivven-operator: {error}");
            ExitCode::FAILURE
        }
    }
}

fn print_crds() -> Result<(), Failure> {
    for crd in api::crds() {
        println!("---\n{}", api::crd_yaml(&crd)?.trim_end());
    }
    Ok(())
}

async fn run_probe(args: ProbeArgs) -> Result<(), Failure> {
    Ok(probe::probe(
        args.url,
        std::time::Duration::from_secs(args.timeout_seconds),
    )
    .await?)
}

async fn exchange(args: ExchangeArgs) -> Result<(), Failure> {
    let read = |file: Option<PathBuf>| {
        file.map(|file| {
            std::fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))
        })
        .transpose()
    };
    let (chain, key) = (read(args.tls_cert)?, read(args.tls_key)?);
    let identity = chain.as_deref().zip(key.as_deref());
    let tls = read(args.tls_ca)?
        .map(|ca| broker::Tls::from_pem(&ca, identity, args.tls_server_name.as_deref()))
        .transpose()?;
    if let Some(topic) = args.topic.clone().filter(|_| args.read) {
        for (offset, value) in broker::first_records(args.broker, tls, topic).await? {
            println!("offset {offset}: {:?}", String::from_utf8_lossy(&value));
        }
        return Ok(());
    }
    let offset = broker::exchange(args.broker, tls, args.topic.zip(args.text)).await?;
    println!("a record was written and read back at offset {offset}");
    Ok(())
}

/// Signals, probes and the Lease get a thread of their own, so that no reconcile can delay them.
fn run_supervised(runtime: &Runtime, line: &CommandLine) -> Result<(), Failure> {
    let supervisor = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    runtime.block_on(run(line, &supervisor))
}

async fn run(line: &CommandLine, supervisor: &Runtime) -> Result<(), Failure> {
    let args = &line.cli.run;
    logging::init(args.log_format)?;
    rivven_listener::raise_file_limit();
    panics::exit_unless_caught();
    let signals = async { Stop::on_signals().inspect(|stop| shutdown::enforce(stop, GRACE)) };
    let stop = supervisor.spawn(signals).await??;
    let health = Health::new();
    let metrics = Metrics::new(env!("CARGO_PKG_VERSION"));
    let health_listener = supervisor.spawn(server::bind(args.health_addr)).await??;
    let metrics_listener = server::bind(args.metrics_addr).await?;
    supervisor.spawn(server::serve_health(
        health_listener,
        health.clone(),
        stop.clone(),
    ));
    tokio::spawn(server::serve_metrics(
        metrics_listener,
        metrics.clone(),
        stop.clone(),
    ));
    info!(version = env!("CARGO_PKG_VERSION"), health = %args.health_addr, metrics = %args.metrics_addr, "started");

    let config = Config::infer().await?;
    // The cluster CA also signs the kubelets' certificates.
    let ca_certs = config.root_cert.clone().unwrap_or_default();
    let client = client::connect(config.clone(), client::SILENCE)?;
    check_crds(&client).await?;
    let kubelets = match args.volume_figures_account.as_str() {
        "" => None,
        account => Some(Kubelets::new(
            client.clone(),
            (&args.lease_namespace, account),
            ca_certs,
        )?),
    };
    if !args.leader_election {
        let leadership = Leadership::always();
        tokio::spawn(leadership.clone().show(metrics.clone()));
        operate(client, kubelets, line, leadership, &health, metrics, &stop).await;
        return Ok(());
    }
    // A client's connections are served by the runtime that has opened them.
    let connect = async { client::connect(config, client::SILENCE) };
    let lease_client = supervisor.spawn(connect).await??;
    let store = KubeLease::new(
        lease_client.clone(),
        &args.lease_namespace,
        &args.lease_name,
    );
    let (elector, leadership) = Elector::new(store, leader::identity(), Timing::default());
    let namespaces = scopes(args);
    let elector = elector
        .with_heartbeat(health.register("leader election", Timing::default().lease * 4))
        .at_once_if(move || untouched(lease_client.clone(), namespaces.clone()).boxed());
    tokio::spawn(leadership.clone().show(metrics.clone()));
    let (done, released) = shutdown::pair();
    let election = supervisor
        .spawn(async move { elector.run(async move { released.requested().await }).await });
    tokio::select! {
        () = stop.requested() => {}
        () = leadership.wait_until_leader() => {
            info!("leading");
            tokio::select! {
                () = operate(client, kubelets, line, leadership.clone(), &health, metrics, &stop) => {}
                () = leadership.lost() => {
                    error!("the lease was lost; exiting, because queued work is valid only for the leader");
                    return Err("the lease was lost".into());
                }
            }
        }
    }
    done.stop();
    election.await?;
    info!("stopped");
    Ok(())
}

/// Fails early, with instructions, if the CRDs are not installed.
async fn check_crds(client: &Client) -> Result<(), Failure> {
    match client.list_api_group_resources("rivven.io/v1alpha1").await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Err("the custom resources of rivven.io/v1alpha1 are not installed: rivven-operator crd | kubectl apply --server-side -f -".into())
        }
        Err(error) => Err(format!("the API server cannot be queried: {}", cause(&error)).into()),
    }
}

/// The namespaces to watch; `None` stands for all.
fn scopes(args: &RunArgs) -> Vec<Option<String>> {
    if args.namespaces.is_all() {
        vec![None]
    } else {
        args.namespaces.names().iter().cloned().map(Some).collect()
    }
}

/// Reaches brokers at the addresses in the files `NAMESPACE/POD/PORT` of a folder. The demo without
/// containers has no DNS, so its node writes them.
fn listed_in(folder: PathBuf) -> Access {
    Access::Mapped(Arc::new(move |broker, port| {
        let file = folder.join(format!("{}/{}/{port}", broker.namespace, broker.pod));
        let address = std::fs::read_to_string(file).unwrap_or_default();
        // Nobody listens on port 0, so a pod that has not started is unreachable.
        address.parse().unwrap_or(([127, 0, 0, 1], 0).into())
    }))
}

async fn operate(
    client: Client,
    kubelets: Option<Kubelets>,
    line: &CommandLine,
    leadership: Leadership,
    health: &Health,
    metrics: Metrics,
    stop: &Stop,
) {
    let args = &line.cli.run;
    let in_a_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let access = match args.broker_access {
        BrokerAccess::Direct => Access::Direct,
        BrokerAccess::Auto if in_a_pod => Access::Direct,
        BrokerAccess::Auto | BrokerAccess::PortForward => Access::PortForward(client.clone()),
    };
    let access =
        std::env::var_os("RIVVEN_TEST_ADDRESSES").map_or(access, |it| listed_in(it.into()));
    let recorder = metrics.clone();
    let brokers = Brokers::with_resync(
        access,
        Arc::new(move |operation, outcome, took| {
            let outcome = match outcome {
                "ok" => CallOutcome::Ok,
                "timeout" => CallOutcome::Timeout,
                "unreachable" => CallOutcome::Unavailable,
                _ => CallOutcome::Refused,
            };
            recorder.broker_call(operation, outcome, took);
        }),
        args.resync(),
    );
    let scopes = scopes(args).into_iter().map(Scope).collect();
    let executor = Executor::new(client.clone(), Arc::new(move || leadership.rights()));
    let context = {
        let (client, domain, resync) = (client.clone(), args.cluster_domain.clone(), args.resync());
        let allowed = args.allowed.clone();
        let image = Some(args.backup_image.clone()).filter(|image| !image.is_empty());
        let namespace = std::fs::read_to_string(NAMESPACE_FILE).ok();
        move |caches| {
            let observer = Observer::new(client, caches, brokers, domain)
                .with_kubelets(kubelets)
                .with_node_recovery(args.node_recovery)
                .with_allowed(allowed)
                .with_pod_templates(line.allow_pod_template, line.allowed_tokens.clone())
                .with_backup_image(image.as_deref())
                .with_namespace(namespace.as_deref().map(str::trim));
            Context::new(observer, executor, metrics, resync)
                .injecting_panics(std::env::var_os("RIVVEN_TEST_PANICS").is_some())
        }
    };
    let work = controllers::run(client, scopes, health, stop, context);
    if stop.drain(DRAIN, work).await.is_none() {
        error!("shutting down with work in progress; the next leader continues it");
    }
}
