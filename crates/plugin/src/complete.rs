//! Shell completion. kubectl runs `kubectl_complete-rivven` with the words typed so far. It expects one
//! candidate per line, then a directive for the case that no candidate matches.

use std::process::ExitCode;

use clap::{Arg, Command, FromArgMatches, ValueHint};
use k8s_openapi::api::core::v1::Namespace;
use kube::Resource;
use kube::api::ListParams;
use rivven_operator::api::{RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenUser};

use crate::server::{Error, Server, Target};
use crate::text::{plain, print};

/// The completion script that kubectl runs.
const SCRIPT: &str = "#!/bin/sh\nexec kubectl rivven __complete \"$@\"\n";

/// The first argument of a completion request.
pub const QUESTION: &str = "__complete";

/// Directive: fall back to file names.
const FILES: u8 = 0;
/// Directive: offer no file names.
const NOTHING: u8 = 4;

/// Prints the completion script.
pub fn script() -> Result<ExitCode, Error> {
    print(SCRIPT)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the completions of the last word. Reports no errors, because the user is still typing.
pub async fn complete(root: &Command, words: &[String]) -> Result<ExitCode, Error> {
    let (last, before) = words
        .split_last()
        .map_or(("", [].as_slice()), |(last, before)| {
            (last.as_str(), before)
        });
    // The shell completes only the value of `--flag=value`.
    let (previous, begun) = last
        .split_once('=')
        .filter(|_| last.starts_with('-'))
        .unwrap_or_else(|| (before.last().map_or("", String::as_str), last));
    let (command, target) = parse(root, before);
    let flags: Vec<_> = command
        .into_iter()
        .chain([root])
        .flat_map(Command::get_arguments)
        .filter(|arg| !arg.is_positional())
        .collect();
    let wanting = flags.iter().find(|flag| takes_value_after(flag, previous));
    let candidates = match (wanting, command) {
        (Some(flag), _) => values(flag, &target).await,
        _ if begun.starts_with('-') => flags
            .iter()
            .filter_map(|arg| Some(described(&format!("--{}", arg.get_long()?), arg.get_help())))
            .collect(),
        (None, Some(command)) => arguments(command, &target).await,
        (None, None) => root
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(|command| described(command.get_name(), command.get_about()))
            .collect(),
    };
    let wants_file = wanting.is_some_and(|flag| flag.get_value_hint() == ValueHint::AnyPath);
    let directive = if wants_file { FILES } else { NOTHING };
    let lines: String = candidates
        .into_iter()
        .filter(|candidate| candidate.starts_with(begun))
        .map(|candidate| candidate + "\n")
        .collect();
    print(&format!("{lines}:{directive}\n"))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the command and the target of the finished words. The real parser reads them, so that every spelling of a
/// flag selects the same namespace here as when the command runs.
fn parse<'a>(root: &'a Command, words: &[String]) -> (Option<&'a Command>, Target) {
    let parser = root.clone().no_binary_name(true).ignore_errors(true);
    let Ok(matches) = parser.try_get_matches_from(words) else {
        return (None, Target::default());
    };
    let command = matches
        .subcommand_name()
        .and_then(|name| root.find_subcommand(name))
        .filter(|command| !command.is_hide_set());
    let target = Target::from_arg_matches(&matches).unwrap_or_default();
    (command, target)
}

fn takes_value_after(flag: &Arg, word: &str) -> bool {
    let long = flag.get_long().map(|long| format!("--{long}"));
    let short = flag.get_short().map(|short| format!("-{short}"));
    flag.get_action().takes_values() && [long, short].iter().flatten().any(|name| name == word)
}

/// Returns the candidates for the value of a flag.
async fn values(flag: &Arg, target: &Target) -> Vec<String> {
    match flag.get_id().as_str() {
        "namespace" => names::<Namespace>(target, false).await,
        "backup" => names::<RivvenBackup>(target, true).await,
        "user" => names::<RivvenUser>(target, true).await,
        "into" | "cluster" => names::<RivvenCluster>(target, true).await,
        _ => flag
            .get_possible_values()
            .iter()
            .map(|value| value.get_name().to_owned())
            .collect(),
    }
}

/// Returns the candidates for the positional argument of a command.
async fn arguments(command: &Command, target: &Target) -> Vec<String> {
    if command.get_positionals().next().is_none() {
        return Vec::new();
    }
    match command.get_name() {
        "backup" | "restore" => names::<RivvenBackup>(target, true).await,
        // Only the broker knows its topics and groups.
        "produce" | "consume" | "groups" | "rewind" | "delete-group" => Vec::new(),
        "copy" => names::<RivvenConnect>(target, true).await,
        "confirm" => [
            ("cluster", names::<RivvenCluster>(target, true).await),
            ("backup", names::<RivvenBackup>(target, true).await),
            ("restore", names::<RivvenRestore>(target, true).await),
            ("connect", names::<RivvenConnect>(target, true).await),
        ]
        .iter()
        .flat_map(|(kind, names)| names.iter().map(move |name| format!("{kind}/{name}")))
        .collect(),
        "verify" => {
            let mut all = names::<RivvenBackup>(target, true).await;
            all.extend(names::<RivvenConnect>(target, true).await);
            all.sort();
            all.dedup();
            all
        }
        _ => names::<RivvenCluster>(target, true).await,
    }
}

fn described(name: &str, help: Option<&clap::builder::StyledStr>) -> String {
    help.map_or_else(|| name.to_owned(), |help| format!("{name}\t{help}"))
}

/// Lists the objects of a kind by name.
async fn names<K: Resource<DynamicType = ()>>(target: &Target, namespaced: bool) -> Vec<String> {
    let Ok(server) = Server::connect(target).await else {
        return Vec::new();
    };
    let namespace = namespaced.then_some(server.namespace.as_str());
    let objects = server
        .list::<K>(namespace, &ListParams::default())
        .await
        .unwrap_or_default();
    objects
        .iter()
        .filter_map(|object| Some(plain(object["metadata"]["name"].as_str()?)))
        .collect()
}
