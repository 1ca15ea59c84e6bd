//! `kubectl rivven plan`: predicts what the operator would do with a change, by running the operator's
//! own observation code and `decide`.

mod apply;
mod clients;
mod file;
mod nodes;
mod observe;
mod schema;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anstyle::Style;
use chrono::{DateTime, SecondsFormat, Utc};
use clap::Args;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use rivven_fsm::Phase;
use rivven_fsm::cluster::forecast::{self, Event, Forecast};
use rivven_fsm::cluster::{Object, Observation, Step};
use rivven_fsm::status::{Cause, Finding, Reason};
use rivven_operator::annotations::{self, Annotations};
use rivven_operator::api::{BlockedBy, RivvenCluster, RivvenClusterSpec};
use rivven_operator::{names, offline};
use serde_json::{Value, json};

use crate::server::{Error, Server, Target, typed};
use crate::text::{plain, print, width, wrapped};

use observe::{Observed, Place};

const STRONG: Style = Style::new().bold();

/// What to look at.
#[derive(Clone, Debug, Args)]
pub struct PlanArgs {
    /// A file or folder; `-` is the standard input.
    #[arg(short, long, value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
}

/// The predicted outcome of one change.
struct Plan {
    text: String,
    /// Whether the change can be completed.
    good: bool,
}

/// Runs the command. Exit code 0: the change can be completed; 1: it is refused or blocked; 2: unknown.
pub async fn run(args: &PlanArgs, target: &Target) -> Result<ExitCode, Error> {
    let all = file::read(&args.filename)?;
    let (clusters, others): (Vec<Value>, Vec<Value>) = all
        .into_iter()
        .partition(|object| object["kind"] == "RivvenCluster");
    if clusters.is_empty() {
        let paths: Vec<_> = args
            .filename
            .iter()
            .map(|path| path.to_string_lossy())
            .collect();
        return Err(Error::Usage(format!(
            "{}: there is no RivvenCluster in it",
            paths.join(", ")
        )));
    }
    let server = Server::connect(target).await?;
    let (mut text, mut good) = (String::new(), true);
    for cluster in &clusters {
        let plan = Box::pin(plan(&server, target, cluster)).await?;
        text.push_str(&plan.text);
        text.push('\n');
        good &= plan.good;
    }
    if !others.is_empty() {
        text.push_str(&wrapped(
            "",
            "Only RivvenClusters are planned; the other objects in the file were ignored.",
            width(),
        ));
        text.push('\n');
    }
    let shown = text.trim_end().to_owned() + "\n";
    print(&shown)?;
    Ok(ExitCode::from(u8::from(!good)))
}

async fn plan(server: &Server, target: &Target, changed: &Value) -> Result<Plan, Error> {
    let place = file::place(server, target, changed)?;
    let name = place.name;
    let unknown = schema::unknown_fields::<RivvenCluster>(changed);
    if !unknown.is_empty() {
        return Err(Error::Usage(format!(
            "{name}: a RivvenCluster has no {}",
            unknown.join(", ")
        )));
    }
    let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
    let stored = server
        .list::<RivvenCluster>(Some(place.namespace), &by_name)
        .await?
        .pop();
    let before = stored.as_ref().map(typed).transpose()?;
    let after = typed(&applied(server, &place, stored, changed).await?)?;
    let now = Utc::now();
    if after.metadata.deletion_timestamp.is_some() {
        return Err(Error::Usage(format!(
            "{name} is being deleted: changes to its spec have no effect"
        )));
    }
    let reported = Observed::of(server, &place, before.as_ref()).await?;
    let look = async |cluster| {
        let observed =
            offline::observe_cluster(server.client.clone(), &reported.objects, cluster, now);
        observed.await.map_err(Error::Usage)
    };
    let sight = look(&after).await?;
    // Brokers restart if the new pod template differs from that of the last spec that the operator
    // accepted. The stored spec is no baseline, because it may have been refused.
    let running = before.as_ref().and_then(|before| {
        Some(RivvenCluster {
            spec: reported.accepted(before)?,
            ..before.clone()
        })
    });
    let template_before = match &running {
        Some(running) => Some(look(running).await?.template),
        None => None,
    };
    let title = format!(
        "{STRONG}{}{STRONG:#} in {}",
        plain(name),
        plain(place.namespace)
    );
    let mut text = match &before {
        None => format!("{title}: a new cluster\n"),
        Some(before) => match changes(before, &after).as_slice() {
            [] => format!("{title}: the spec is unchanged\n"),
            paths => format!(
                "{title}\n{}",
                wrapped("  Changes   ", &paths.join(", "), width())
            ),
        },
    };
    let mut refusals = sight.observation.admission.refusals().to_vec();
    if let Some(running) = running
        .as_ref()
        .filter(|running| running.spec.replicas == 1)
        && refusals.is_empty()
        && !after.annotations().load(annotations::SKIP_POD_CHECK)
    {
        let problem = nodes::problem(server, &running.spec, &after.spec).await;
        refusals.extend(problem.map(|why| Cause::new(Reason::NoNodeFits, why)));
    }
    if !refusals.is_empty() {
        text.push_str(&refused(&refusals, before.is_none()));
        return Ok(Plan { text, good: false });
    }
    if after.spec.paused {
        text.push_str(&wrapped(
            "  Paused    ",
            "Nothing is done until spec.paused is false.",
            width(),
        ));
        return Ok(Plan { text, good: true });
    }
    if let Some(held) = before.as_ref().and_then(held_by_secret) {
        text.push_str(&wrapped("  Blocked   ", &plain(&held.message), width()));
        return Ok(Plan { text, good: false });
    }
    let (clustering, replicas) = (
        sight.observation.spec.capabilities.clustering,
        sight.observation.spec.replicas,
    );
    // The plan asks what would happen on this Kubernetes, and compared with the accepted spec.
    let mut observed = sight.observation;
    text.push_str(&caveats(&observed));
    if !observed.rollout.resizes.is_empty() && !can_resize(server).await? {
        observed.rollout.resizes.clear();
    }
    observed.rollout.same_template = template_before.is_none_or(|before| before == sight.template);
    let is_stopping = is_stopping(&observed);
    let mut outcome = forecast::simulate(&observed);
    if is_stopping && outcome.downtime.is_empty() {
        outcome
            .downtime
            .push("the brokers are already being stopped".to_owned());
    }
    text.push_str(&narrated(
        &after.name_any(),
        &outcome,
        before.is_none(),
        is_stopping,
    ));
    // With three or more brokers, downtime depends on replica placement, which the plan only guesses.
    for why in outcome
        .downtime
        .iter()
        .filter(|_| !clustering || replicas < 3)
    {
        text.push_str(&wrapped("  Downtime  ", &plain(why), width()));
    }
    for line in running.iter().flat_map(|it| after.wider_access(it)) {
        text.push_str(&wrapped("  Opens     ", line, width()));
    }
    text.push_str(&clients::section(server, running.as_ref(), &after).await);
    text.push_str(&unknown_here(
        &after,
        &reported,
        before.is_none(),
        clustering && before.is_some(),
    ));
    let good = is_carried_out(&outcome) && observed.admission.kept_size.is_none();
    Ok(Plan { text, good })
}

fn refused(refusals: &[Cause], is_new: bool) -> String {
    let mut text = String::new();
    for refusal in refusals {
        text.push_str(&wrapped("  Refused   ", &plain(&refusal.message), width()));
        text.push_str(&remedy(refusal.reason.remedy()));
    }
    let then = if is_new {
        "Nothing is created."
    } else {
        "The last accepted spec stays in force. If only the pod is refused, a larger size, longer retention and other settings that do not depend on it still apply."
    };
    text + &wrapped("  So        ", then, width())
}

fn caveats(observed: &Observation) -> String {
    let lines = [
        ("  Refused   ", &observed.admission.kept_size),
        ("  Loses     ", &observed.admission.lost_safeguards),
    ];
    lines
        .into_iter()
        .filter_map(|(title, text)| Some(wrapped(title, &plain(text.as_ref()?), width())))
        .collect()
}

/// Whether Kubernetes resizes a running pod, as it does from 1.33 on.
async fn can_resize(server: &Server) -> Result<bool, Error> {
    let core = server.client.list_core_api_resources("v1").await?;
    Ok(core.resources.iter().any(|it| it.name == "pods/resize"))
}

/// Returns the stored object, or a new one, with the file applied.
async fn applied(
    server: &Server,
    place: &Place<'_>,
    stored: Option<Value>,
    file: &Value,
) -> Result<Value, Error> {
    let clusters = Api::<RivvenCluster>::namespaced(server.client.clone(), place.namespace);
    let metadata = if stored.is_some() {
        clusters.get_metadata_opt(place.name).await?
    } else {
        None
    };
    let managers = metadata
        .and_then(|object| object.metadata.managed_fields)
        .unwrap_or_default();
    let metadata = json!({ "name": place.name, "namespace": place.namespace });
    let mut object = stored.unwrap_or_else(|| json!({ "metadata": metadata }));
    let spec_of =
        |object: &Value| serde_json::from_value::<RivvenClusterSpec>(object["spec"].clone()).ok();
    let before = spec_of(&object);
    apply::apply(&mut object, &managers, file);
    if let Some(generation) = object["metadata"]["generation"].as_i64()
        && spec_of(&object) != before
    {
        object["metadata"]["generation"] = json!(generation + 1);
    }
    if object["spec"].is_null() {
        object["spec"] = json!({});
    }
    Ok(object)
}

/// Returns the status entry that blocks the cluster on its auth Secret. Only the operator reads
/// that Secret.
fn held_by_secret(cluster: &RivvenCluster) -> Option<&BlockedBy> {
    let blocked = &cluster.status.as_ref()?.blocked_by;
    blocked
        .iter()
        .find(|blocked| blocked.on.as_deref() == Some(Object::AuthSecret.kind()))
}

/// The paths of the changed fields. Values are omitted, because a variable may hold a secret.
fn changes(before: &RivvenCluster, after: &RivvenCluster) -> Vec<String> {
    let mut paths = Vec::new();
    differ(&json!(before.spec), &json!(after.spec), "", &mut paths);
    let (old, new) = (before.annotations(), after.annotations());
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = names
        .into_iter()
        .filter(|name| name.starts_with(names::PREFIX) && old.get(*name) != new.get(*name));
    paths.extend(changed.map(|name| format!("annotation {}", plain(name))));
    paths
}

fn differ(before: &Value, after: &Value, path: &str, paths: &mut Vec<String>) {
    match (before, after) {
        (Value::Object(old), Value::Object(new)) => {
            let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
            for name in names {
                let path = if path.is_empty() {
                    plain(name)
                } else {
                    format!("{path}.{}", plain(name))
                };
                let part =
                    |of: &serde_json::Map<String, Value>| of.get(name).cloned().unwrap_or_default();
                differ(&part(old), &part(new), &path, paths);
            }
        }
        _ if before != after => paths.push(path.to_owned()),
        _ => {}
    }
}

/// Whether an earlier change stops the brokers. A revert comes too late to keep their pods.
fn is_stopping(seen: &Observation) -> bool {
    seen.objects
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas == 0)
        && seen.brokers.iter().any(|broker| broker.pod.is_some())
}

fn is_carried_out(outcome: &Forecast) -> bool {
    outcome.end.status().phase() == Phase::Ready || outcome.end.status().reason() == Reason::Stopped
}

fn remedy(text: &str) -> String {
    wrapped("            → ", text, width())
}

/// Describes the events in order, each once.
fn narrated(name: &str, outcome: &Forecast, is_new: bool, is_stopping: bool) -> String {
    let mut lines: Vec<String> = Vec::new();
    let (mut restarts, mut stopped) = (Vec::new(), is_stopping);
    for event in &outcome.events {
        let line = match event {
            Event::Create(Object::StatefulSet) if stopped => {
                "create the StatefulSet, which starts the brokers".to_owned()
            }
            Event::Step(Step::OrphanStatefulSet { .. }) if stopped => {
                "delete the StatefulSet".to_owned()
            }
            Event::Create(object) => format!("create {}", named(*object)),
            Event::Wait(until, why) => format!("wait until {}: {}", at(*until), plain(why)),
            Event::Step(step) => match in_words(step) {
                Some(line) => line,
                None => continue,
            },
        };
        match event {
            Event::Step(Step::RestartPod { ordinal, .. }) => restarts.push(ordinal.to_string()),
            Event::Step(Step::Scale { replicas: 0, .. }) => stopped = true,
            _ => {}
        }
        let verb = line.split(' ').next().unwrap_or_default();
        match lines.last_mut() {
            Some(last) if *last == line => {}
            Some(last)
                if matches!(verb, "create" | "update" | "remove" | "enlarge")
                    && last.starts_with(verb) =>
            {
                last.push(',');
                last.push_str(&line[verb.len()..]);
            }
            _ => lines.push(line),
        }
    }
    let mut text = String::new();
    if lines.is_empty() {
        text.push_str(&wrapped(
            "  Steps     ",
            "none: the cluster already matches this spec.",
            width(),
        ));
    }
    for (number, line) in lines.iter().enumerate() {
        let first = if number == 0 {
            "  Steps     "
        } else {
            "            "
        };
        text.push_str(&wrapped(
            &format!("{first}{:>2}. ", number + 1),
            line,
            width(),
        ));
    }
    let all = match restarts.as_slice() {
        _ if outcome.end.status().reason() == Reason::Stopped => {
            "No broker runs until spec.stopped is false.".to_owned()
        }
        _ if stopped => "Every broker stops, and starts again.".to_owned(),
        [] => "No broker restarts.".to_owned(),
        [one] => format!("Broker {one} restarts."),
        many => format!(
            "Brokers {} restart, one at a time, in this order.",
            many.join(", ")
        ),
    };
    if !is_new {
        text.push_str(&wrapped("  Restarts  ", &all, width()));
    }
    if !is_carried_out(outcome) {
        let status = outcome.end.status();
        let first = status.blocked_by().first();
        let reason = first.map_or(status.cause(), Finding::reason);
        let message = first.map_or_else(|| status.message().to_owned(), Finding::text);
        text.push_str(&wrapped("  Blocked   ", &plain(&message), width()));
        text.push_str(&remedy(&reason.remedy_for(name)));
    }
    text
}

/// Describes a step. `None` for steps that a user would not notice.
fn in_words(step: &Step) -> Option<String> {
    Some(match step {
        Step::Apply(object) => format!("update {}", named(*object)),
        Step::DeleteObject { object, .. } => format!("remove {}", named(*object)),
        Step::CreateVolume => "create the volume claim of broker 0".to_owned(),
        Step::AdoptVolume { claim, .. } => format!("adopt volume claim {}", plain(claim)),
        Step::Bootstrap { .. } => "form the cluster".to_owned(),
        Step::ElectLeaders { .. } => "move partition leadership".to_owned(),
        Step::HaltRollout { message, .. } => format!("halt the rollout: {}", plain(message)),
        Step::ExpandVolume { claim, .. } => format!("enlarge {}", plain(claim)),
        Step::OrphanStatefulSet { .. } => {
            "delete the StatefulSet, but keep its brokers running".to_owned()
        }
        Step::Scale { replicas: 0, .. } => "stop every broker".to_owned(),
        Step::Scale { replicas: 1, .. } => "run 1 broker".to_owned(),
        Step::Scale { replicas, .. } => format!("run {replicas} brokers"),
        Step::AddLearner { ordinal } => format!("let broker {ordinal} join"),
        Step::ChangeVoters { voters } => {
            let voters: Vec<String> = voters.iter().map(u32::to_string).collect();
            format!("make brokers {} the voters", voters.join(", "))
        }
        Step::TransferController { to } => format!("hand the controller over to broker {to}"),
        Step::Reassign { .. } => "move replicas between brokers".to_owned(),
        Step::RestartPod { ordinal, .. } => format!("restart broker {ordinal}"),
        Step::ResizePod { ordinal, .. } => format!(
            "resize broker {ordinal} in place; it restarts only if Kubernetes cannot do that"
        ),
        Step::DeletePod { ordinal, .. } => format!("stop broker {ordinal}"),
        Step::DeleteStatefulSet { .. } => "delete the StatefulSet and stop its brokers".to_owned(),
        Step::DeleteVolume { claim, .. } => format!("delete volume claim {}", plain(claim)),
        // These steps are only the operator's bookkeeping.
        Step::AddFinalizer
        | Step::RemoveFinalizer
        | Step::MarkFormed
        | Step::CreateCanary { .. }
        | Step::RecordCanary(_)
        | Step::RetainVolume { .. }
        | Step::RecordRebuild(_)
        | Step::StartEmpty
        | Step::ReleaseVolume { .. }
        | Step::RecordMoves { .. }
        | Step::RecordEmpty { .. }
        | Step::KeepVolume { .. }
        | Step::TryExpansion { .. }
        | Step::RecordGrowth { .. }
        | Step::RecordAborted { .. }
        | Step::RecordLosses { .. }
        | Step::LabelClaim { .. }
        | Step::RecordNamespaces { .. }
        | Step::CreateCa
        | Step::RecordCa { .. }
        | Step::RecordCaPublication { .. }
        | Step::IssueCertificate { .. }
        | Step::UpdateSecret { .. }
        | Step::RecordCaReplacement
        | Step::RefreshPod { .. }
        | Step::Job(_) => return None,
    })
}

fn named(object: Object) -> String {
    match object {
        Object::HeadlessService => "the headless Service".to_owned(),
        Object::ExternalService(ordinal) => format!("the external Service of broker {ordinal}"),
        other => format!("the {}", other.kind()),
    }
}

fn at(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// Lists what the plan cannot know without querying brokers or reading Secrets.
fn unknown_here(
    after: &RivvenCluster,
    reported: &Observed,
    is_new: bool,
    replicates: bool,
) -> String {
    let mut unknown = Vec::new();
    let name = after.metadata.name.as_deref().unwrap_or_default();
    let secrets = after
        .spec
        .tls
        .secret(name)
        .into_iter()
        .chain(after.spec.users().map(str::to_owned));
    for secret in secrets {
        unknown.push(format!(
            "whether the content of Secret {} is valid",
            plain(&secret)
        ));
    }
    if is_new {
        unknown.push(format!(
            "whether a Secret {} with another owner exists",
            names::auth_secret(&plain(name))
        ));
    }
    if replicates {
        unknown.push("where the replicas are, and whether all are in sync".to_owned());
        if !reported.single.is_empty() {
            unknown.push(format!(
                "when {} are unavailable, because their records are on one broker each",
                reported.single.join(", ")
            ));
        }
    }
    if unknown.is_empty() {
        String::new()
    } else {
        wrapped("  Unknown   ", &(unknown.join("; ") + "."), width())
    }
}
