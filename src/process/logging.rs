//! Logging to standard error. Standard output is reserved for subcommands such as `crd`.

use std::fmt::Debug;
use std::io::IsTerminal;

use tracing::Subscriber;
use tracing::field::Field;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Layer};

use super::cli::LogFormat;

/// Quiets kube unless `RUST_LOG` names these targets. Its client logs unparsable responses,
/// including passwords. Its watchers log every error, which we report once per namespace. Its
/// controllers prefix each line with the object, which our lines already name.
const DISCREET: &str =
    "kube_client::client=error,kube_runtime::watcher=error,kube_runtime::controller=warn";

/// Starts logging as `RUST_LOG` says, or at `info`.
///
/// A directive that cannot be parsed is left out instead of stopping the operator.
pub fn init(format: LogFormat) -> Result<(), TryInitError> {
    let directives = std::env::var(EnvFilter::DEFAULT_ENV)
        .ok()
        .filter(|value| !value.trim().is_empty());
    // The last directive for a target wins.
    let filter = EnvFilter::builder().parse_lossy(format!(
        "{DISCREET},{}",
        directives.as_deref().unwrap_or("info")
    ));
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        LogFormat::Text => {
            let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            registry.with(text(std::io::stderr, colour)).try_init()
        }
        LogFormat::Json => registry
            .with(
                fmt::layer()
                    .json()
                    .flatten_event(true)
                    .with_writer(std::io::stderr),
            )
            .try_init(),
    }
}

fn text<S, W>(writer: W, colour: bool) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    fmt::layer()
        .fmt_fields(debug_fn(format_field).delimited(" "))
        .with_target(false)
        .with_writer(writer)
        .with_ansi(colour)
}

/// Formats a field. The object, step, outcome and message are printed without their keys.
fn format_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> std::fmt::Result {
    match field.name() {
        "object" | "step" => write!(writer, "{value:?}:"),
        "outcome" | "message" => write!(writer, "{value:?}"),
        key => write!(writer, "{key}={value:?}"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::io::{BufRead, BufReader};
    use std::sync::Arc;

    use super::*;

    #[test]
    fn text_log_line_has_object_step_and_outcome() {
        let (log, writer) = std::io::pipe().unwrap();
        let subscriber = tracing_subscriber::registry().with(text(Arc::new(writer), false));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(object = %"RivvenCluster ns/x", step = %"Apply", outcome = %"Service x created", wait_ms = 5);
        });
        let mut line = String::new();
        BufReader::new(log).read_line(&mut line).unwrap();
        assert!(
            line.ends_with(" INFO RivvenCluster ns/x: Apply: Service x created wait_ms=5\n"),
            "{line}"
        );
    }
}
