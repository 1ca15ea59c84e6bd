//! `kubectl rivven confirm`: lists the losses that wait for a person, and confirms one.

mod pending;

use std::fmt::{self, Write};
use std::process::ExitCode;

use clap::Args;
use kube::api::ListParams;
use kube::core::{DynamicObject, Resource};
use rivven_contract::shell;
use rivven_fsm::Kind;
use rivven_operator::api::resource;
use serde_json::{Value, json};

use self::pending::{Listed, Pending};
use crate::commands::in_namespace;
use crate::name;
use crate::server::{Error, Server, Target, name_of, namespace_of};
use crate::text::{plain, print, room, say, width, wrapped};

const KINDS: [Kind; 4] = [Kind::Cluster, Kind::Backup, Kind::Restore, Kind::Connect];
const RETRIES: u32 = 5;

/// What to list or confirm.
#[derive(Clone, Debug, Args)]
pub struct ConfirmArgs {
    /// cluster/NAME, backup/NAME, restore/NAME or connect/NAME.
    #[arg(value_parser = Object::parse)]
    object: Option<Object>,
    /// The reason to confirm. Without it, nothing is changed.
    reason: Option<String>,
    /// Confirm only the loss that was listed with this id.
    #[arg(long, requires = "reason")]
    id: Option<String>,
    /// List all namespaces.
    #[arg(short = 'A', long, conflicts_with = "object")]
    all_namespaces: bool,
}

#[derive(Clone, Debug)]
struct Object {
    kind: Kind,
    name: String,
}

impl Object {
    /// Also accepts what `kubectl get -o name` prints.
    fn parse(text: &str) -> Result<Self, String> {
        const FORM: &str = "write it as cluster/NAME, backup/NAME, restore/NAME or connect/NAME";
        let (word, name) = text.split_once('/').ok_or(FORM)?;
        let word = short(word.trim_end_matches(".rivven.io").trim_end_matches('s'));
        let kind = KINDS.into_iter().find(|kind| short(kind.as_str()) == word);
        Ok(Self {
            kind: kind.ok_or(FORM)?,
            name: name::object(name)?,
        })
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", short(self.kind.as_str()), plain(&self.name))
    }
}

fn short(kind: &str) -> String {
    kind.to_lowercase().replace("rivven", "")
}

fn path(kind: Kind, namespace: Option<&str>) -> String {
    DynamicObject::url_path(&resource(kind), namespace)
}

/// Changes an object only if the user names both it and a reason.
pub async fn run(args: &ConfirmArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    match (&args.object, &args.reason) {
        (Some(object), Some(reason)) => confirm(&server, object, reason, args.id.clone()).await,
        _ => list(&server, args).await,
    }
}

async fn list(server: &Server, args: &ConfirmArgs) -> Result<ExitCode, Error> {
    let namespace = (!args.all_namespaces).then_some(server.namespace.as_str());
    let mut entries = Vec::new();
    for kind in KINDS {
        let path = path(kind, namespace);
        let objects = match &args.object {
            Some(object) if object.kind != kind => continue,
            Some(object) => vec![server.get_at(&path, &object.name).await?],
            None => match server.list_at(&path, &ListParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {
                    return Err(Error::NotInstalled);
                }
                listed => listed?,
            },
        };
        for stored in &objects {
            let Listed { pending, unknown } = pending::of(kind, stored);
            entries.extend(pending.iter().map(|it| entry(stored, it)));
            let describe = |it: &String| wrapped("", &unknown_entry(kind, stored, it), width());
            entries.extend(unknown.iter().map(describe));
            entries.extend(unlisted(kind, stored));
        }
    }
    if entries.is_empty() {
        let place = match (&args.object, namespace) {
            (Some(object), _) => format!("on {object}"),
            (None, Some(namespace)) => format!("in namespace {namespace}"),
            (None, None) => "in any namespace".to_owned(),
        };
        say(&format!("Nothing waits for a confirmation {place}."))?;
        return Ok(ExitCode::SUCCESS);
    }
    print(&entries.join("\n"))?;
    Ok(ExitCode::FAILURE)
}

fn entry(stored: &Value, pending: &Pending) -> String {
    let (rule, reason) = (pending.rule, pending.reason);
    let object = Object {
        kind: rule.kind,
        name: name_of(stored).to_owned(),
    };
    let namespace = plain(namespace_of(stored));
    let command = format!(
        "kubectl rivven confirm {object} {reason} --id {}",
        shell::word(&pending.id)
    );
    [
        wrapped("", &format!("{object} in {namespace}: {reason}"), width()),
        wrapped("  Report:  ", &plain(&pending.message), width()),
        wrapped("  First:   ", rule.before, width()),
        wrapped("  Confirm: ", &in_namespace(&command, &namespace), room()),
        wrapped("  Effect:  ", rule.effect, width()),
    ]
    .concat()
}

fn unknown_entry(kind: Kind, stored: &Value, reason: &str) -> String {
    let name = name_of(stored).to_owned();
    let namespace = plain(namespace_of(stored));
    format!(
        "{} in {namespace} reports {}, which this plugin cannot confirm. Use the plugin of the operator's version: kubectl rivven version",
        Object { kind, name },
        plain(reason)
    )
}

/// Reports a status that lacks the list of confirmations, which is not the same as an empty list. Only a
/// restore omits its empty list.
fn unlisted(kind: Kind, stored: &Value) -> Option<String> {
    let status = stored["status"].as_object()?;
    if kind == Kind::Restore || status.get("confirmations").is_some_and(Value::is_array) {
        return None;
    }
    let name = name_of(stored).to_owned();
    let namespace = plain(namespace_of(stored));
    let text = format!(
        "{} in {namespace}: its status does not say whether a confirmation is needed. Check that the operator runs, and that the operator and its CRDs are as new as this plugin.",
        Object { kind, name }
    );
    Some(wrapped("", &text, width()))
}

async fn confirm(
    server: &Server,
    object: &Object,
    reason: &str,
    mut id: Option<String>,
) -> Result<ExitCode, Error> {
    let path = path(object.kind, Some(&server.namespace));
    let mut conflicts = 0;
    let confirmed = loop {
        let stored = server.get_at(&path, &object.name).await?;
        let pending = select(object, &stored, reason)?;
        if *id.get_or_insert_with(|| pending.id.clone()) != pending.id {
            return Err(Error::Usage(format!(
                "the report has changed, so nothing was confirmed; read it again: kubectl rivven confirm {object}"
            )));
        }
        // Require this version: a loss that the operator records meanwhile must not be confirmed unseen.
        let change = json!({ "metadata": {
            "resourceVersion": stored["metadata"]["resourceVersion"],
            "annotations": { pending.rule.annotation: pending.value },
        } });
        match server.merge_at(&path, &object.name, &change).await {
            Ok(()) => break pending,
            Err(kube::Error::Api(status)) if status.code == 409 && conflicts < RETRIES => {
                conflicts += 1;
            }
            Err(error) => return Err(error.into()),
        }
    };
    say(&format!("Confirmed {} of {object}.", confirmed.reason))?;
    print(&wrapped("  Report: ", &plain(&confirmed.message), width()))?;
    print(&wrapped("  Effect: ", confirmed.rule.effect, width()))?;
    Ok(ExitCode::SUCCESS)
}

fn select(object: &Object, stored: &Value, reason: &str) -> Result<Pending, Error> {
    let mut problem = format!("{object} has no {reason} to confirm");
    let Listed { pending, unknown } = pending::of(object.kind, stored);
    if let Some(reason) = unknown.iter().find(|it| it.eq_ignore_ascii_case(reason)) {
        return Err(Error::Usage(unknown_entry(object.kind, stored, reason)));
    }
    for pending in pending {
        let mut reasons = pending.rule.reasons.iter();
        if reasons.any(|it| it.as_str().eq_ignore_ascii_case(reason)) {
            return Ok(pending);
        }
        let _ = write!(problem, "; it has {}", pending.reason);
    }
    Err(Error::Usage(format!(
        "{problem}; to list what waits: kubectl rivven confirm"
    )))
}
