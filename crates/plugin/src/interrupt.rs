//! The signals that would otherwise end the process before it has cleaned up.

use futures::StreamExt;
use futures::stream::{BoxStream, poll_fn};

/// Catches Ctrl-C, `kill` and a closed terminal from now on.
#[cfg(unix)]
pub fn catch() -> std::io::Result<BoxStream<'static, ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut all = Vec::new();
    for kind in [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ] {
        let mut signal = signal(kind)?;
        all.push(poll_fn(move |context| signal.poll_recv(context)));
    }
    Ok(futures::stream::select_all(all).boxed())
}

/// Catches Ctrl-C from now on.
#[cfg(windows)]
pub fn catch() -> std::io::Result<BoxStream<'static, ()>> {
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(poll_fn(move |context| signal.poll_recv(context)).boxed())
}
