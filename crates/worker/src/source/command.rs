//! Formats the repair commands that error messages suggest to the user.

use rivven_contract::shell::{last_argument, word};

use crate::context::Context;

pub(crate) fn start_over(context: &Context) -> String {
    command(context, "start-over")
}

pub(crate) fn copy(context: &Context, table: &str) -> String {
    format!("{} {}", command(context, "copy"), last_argument(table))
}

fn command(context: &Context, verb: &str) -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| "rivven-worker".into());
    format!(
        "{}{} -c {} {verb} {}",
        exec_prefix().unwrap_or_default(),
        word(&program.to_string_lossy()),
        word(&context.config.path.to_string_lossy()),
        word(&context.status.name)
    )
}

/// In a pod, the command must run in the container, which has the file and its variables.
fn exec_prefix() -> Option<String> {
    std::env::var_os("KUBERNETES_SERVICE_HOST")?;
    let pod = std::env::var("HOSTNAME").ok()?;
    // The pod has no token, so only its DNS search path names its namespace.
    let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let namespace = resolver
        .split_whitespace()
        .find_map(|domain| domain.split_once(".svc."))
        .map(|(namespace, _)| format!("-n {namespace} "));
    // A mesh may put its container first. Only in the operator's pods is the name of ours known.
    let container = if pod.starts_with("rivven-connect-") {
        " -c rivven"
    } else {
        ""
    };
    Some(format!(
        "kubectl exec {}{pod}{container} -- ",
        namespace.unwrap_or_default()
    ))
}
