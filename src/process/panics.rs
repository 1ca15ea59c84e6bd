//! A panic in a reconcile is caught. Any other ends the process, so that Kubernetes restarts it.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use kube::api::ObjectMeta;

/// The exit code of Rust programs that panic.
const EXIT_CODE: i32 = 101;

tokio::task_local! {
    /// Set while [`catch`] polls its future.
    static CATCHING: ();
}

/// Ends the process at every panic outside a reconcile. Tokio would end only the task, and the
/// operator would go on without its leader election or a watch.
pub fn exit_unless_caught() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        if CATCHING.try_with(|()| ()).is_err() {
            std::process::exit(EXIT_CODE);
        }
    }));
}

/// Runs `work`. The error is the message of its panic.
pub(crate) async fn catch<T>(work: impl Future<Output = T>) -> Result<T, String> {
    let caught = CATCHING
        .scope((), AssertUnwindSafe(work).catch_unwind())
        .await;
    caught.map_err(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(panic) => panic
            .downcast_ref::<&str>()
            .copied()
            .unwrap_or_default()
            .to_owned(),
    })
}

/// Panics if the object's test annotation requests it.
#[allow(clippy::panic, reason = "tests of the release build need a panic")]
pub(crate) fn inject(meta: &ObjectMeta) {
    const TEST_PANIC: &str = "rivven.io/test-panic";
    let value = meta
        .annotations
        .as_ref()
        .and_then(|all| all.get(TEST_PANIC));
    match value.map(String::as_str) {
        Some("reconcile") => panic!("{TEST_PANIC} is set"),
        Some("task") => drop(tokio::spawn(async { panic!("{TEST_PANIC} is set") })),
        _ => {}
    }
}
