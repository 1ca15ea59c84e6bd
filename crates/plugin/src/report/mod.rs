//! `kubectl rivven report`: a support bundle for diagnosing a cluster, with secrets redacted.

mod archive;
mod collect;
mod redact_fields;
mod redact_text;

use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use chrono::{DateTime, SecondsFormat, Utc};
use clap::Args;
use rivven_operator::api::resource;
use serde_json::Value;

use crate::server::{DEPENDENTS, Error, Server, Target};
use crate::status::overview::{Operator, Overview};
use crate::status::screen::draw;
use crate::text::{count, plain, print, width, wrapped};
use collect::Found;
use redact_fields::Taken;

/// The line width of `status.txt`.
const WIDTH: usize = 120;
/// Reminds the user to review the report.
const LOOK: &str = "Review it before you share it: values that look like secrets were redacted, but some may remain. README.txt lists the redactions.";

/// What to write.
#[derive(Clone, Debug, Args)]
pub struct ReportArgs {
    /// A cluster. Default: all in the namespace.
    #[arg(value_parser = crate::name::object)]
    name: Option<String>,
    /// The file. Default: rivven-report-NAME-TIME.zip
    #[arg(short, long, value_name = "FILE.zip")]
    output: Option<PathBuf>,
    /// Number of recent lines per log.
    #[arg(long, value_name = "LINES", default_value_t = 2_000, value_parser = clap::value_parser!(i64).range(1..=100_000))]
    tail: i64,
}

/// Runs the command. Exit code 0: the report was written; 2: it was not.
pub async fn run(args: &ReportArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let now = Utc::now();
    let of = args.name.as_ref().unwrap_or(&server.namespace);
    let folder = format!("rivven-report-{of}-{}", now.format("%Y%m%d-%H%M%S"));
    let path = args
        .output
        .clone()
        .unwrap_or_else(|| format!("{folder}.zip").into());
    let unwritable =
        |error: &dyn std::fmt::Display| Error::Usage(format!("{}: {error}", path.display()));
    if path.exists() {
        return Err(unwritable(
            &"the file already exists; name another one with --output",
        ));
    }
    let found = collect::collect(&server, args.name.as_deref(), args.tail).await?;
    if found.of("rivvenclusters").is_empty() {
        return Err(Error::Usage(format!(
            "no RivvenCluster is in namespace {}",
            server.namespace
        )));
    }
    let (unread, files) = (found.unread.clone(), files(found, now));
    let bytes = archive::packed(&folder, &files, now)?;
    archive::write(&path, &bytes).map_err(|error| unwritable(&error))?;

    let (path, files) = (
        plain(&path.display().to_string()),
        count(files.len(), "file"),
    );
    let mut summary = format!("{path}: {files}, {} KiB\n", bytes.len().div_ceil(1024));
    for what in &unread {
        summary.push_str(&wrapped("  Not read  ", &plain(what), width()));
    }
    summary.push('\n');
    summary.push_str(&wrapped("", LOOK, width()));
    print(&summary)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the name and content of each file of the report.
fn files(mut found: Found, now: DateTime<Utc>) -> Vec<(String, String)> {
    for definition in found
        .objects
        .get_mut("customresourcedefinitions")
        .into_iter()
        .flatten()
    {
        without_schemas(definition);
    }
    let mut taken = Taken::default();
    for (kind, objects) in &mut found.objects {
        for object in objects {
            let name = object["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .to_owned();
            taken.out_of(object, &format!("{kind} {name}"));
        }
    }
    let cleaner = taken.cleaner(found.objects.values().flatten());
    found
        .objects
        .values_mut()
        .flatten()
        .for_each(|object| cleaner.clean_all(object));
    let clean = |text: &str| cleaner.clean(&anstream::adapter::strip_str(text).to_string());

    let mut files = vec![
        ("README.txt".to_owned(), clean(&readme(&found, &taken, now))),
        // Render from redacted objects, because wrapping may separate a secret's name from its value.
        ("status.txt".to_owned(), clean(&status(&found, now))),
        ("versions.txt".to_owned(), clean(&versions(&found))),
        ("events.txt".to_owned(), clean(&events(found.events))),
    ];
    for (kind, objects) in &found.objects {
        let text = serde_saphyr::to_string(objects).unwrap_or_else(|error| error.to_string());
        files.push((format!("objects/{kind}.yaml"), text));
    }
    files.extend(
        found
            .logs
            .iter()
            .map(|(name, text)| (format!("logs/{name}.log"), clean(text))),
    );
    files
}

/// Removes the schemas of a CRD. They are large, and the release determines them.
fn without_schemas(definition: &mut Value) {
    for version in definition["spec"]["versions"]
        .as_array_mut()
        .into_iter()
        .flatten()
    {
        version["schema"].take();
    }
}

fn readme(found: &Found, taken: &Taken, now: DateTime<Utc>) -> String {
    let made = now.to_rfc3339_opts(SecondsFormat::Secs, true);
    let mut text = format!(
        "Rivven clusters as kubectl rivven report found them at {made}.

Review it before you share it. No Secret was read, and {} replaces values that may be secret. A
password that looks like an ordinary word is recognized only by its key or its position.
",
        redact_text::OUT
    );
    for (title, lines) in [
        ("Could not be read", &found.unread),
        ("Redacted in objects", &taken.places),
    ] {
        let _ = writeln!(
            text,
            "\n{title}:{}",
            if lines.is_empty() { " nothing" } else { "" }
        );
        text.extend(lines.iter().flat_map(|line| ["  ", line, "\n"]));
    }
    text
}

/// What `kubectl rivven status` shows.
fn status(found: &Found, now: DateTime<Utc>) -> String {
    let dependents = DEPENDENTS.map(|kind| found.of(&resource(kind).plural));
    let operator = if found.operator().is_empty() {
        Operator::Unknown
    } else {
        Operator::of(found.operator())
    };
    draw(
        &Overview::of(operator, found.of("rivvenclusters"), dependents),
        None,
        now,
        WIDTH,
        true,
    )
}

fn versions(found: &Found) -> String {
    let mut text = format!("kubectl-rivven {}\n", env!("CARGO_PKG_VERSION"));
    let reported = |value: Option<&Value>| {
        value
            .and_then(Value::as_str)
            .unwrap_or("unknown")
            .to_owned()
    };
    let _ = writeln!(
        text,
        "Kubernetes {}",
        found.kubernetes.as_deref().unwrap_or("unknown")
    );
    for (what, objects, version) in [
        ("operator", found.operator(), "/spec/containers/0/image"),
        ("cluster", found.of("rivvenclusters"), "/status/version"),
        (
            "definition",
            found.of("customresourcedefinitions"),
            "/spec/versions/0/name",
        ),
    ] {
        for object in objects {
            let _ = writeln!(
                text,
                "{what} {}: {}",
                reported(object.pointer("/metadata/name")),
                reported(object.pointer(version))
            );
        }
    }
    text
}

/// Formats Events one per line, oldest first.
fn events(events: Vec<Value>) -> String {
    let line = |event: Value| {
        let reported = |field: &str| event.pointer(field).and_then(Value::as_str).map(plain);
        let times = [
            "/series/lastObservedTime",
            "/lastTimestamp",
            "/eventTime",
            "/metadata/creationTimestamp",
        ];
        let [kind, name, reason, message, grade] = [
            "/involvedObject/kind",
            "/involvedObject/name",
            "/reason",
            "/message",
            "/type",
        ]
        .map(|field| reported(field).unwrap_or_default());
        let times_seen = event
            .pointer("/series/count")
            .or(event.get("count"))
            .and_then(Value::as_i64)
            .unwrap_or(1);
        let at = times.into_iter().find_map(reported).unwrap_or_default();
        format!("{at} {grade} {kind}/{name} {reason} x{times_seen}: {message}\n")
    };
    if events.is_empty() {
        return "There are none. Kubernetes deletes Events after an hour.\n".to_owned();
    }
    let mut lines: Vec<String> = events.into_iter().map(line).collect();
    lines.sort_unstable();
    lines.concat()
}
