//! The signals that would otherwise end the process before it has cleaned up, and a closed output.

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

/// Waits until the reader of the output has gone, which otherwise only the next write shows.
pub async fn closed_output() {
    #[cfg(target_os = "linux")]
    {
        use std::os::fd::AsFd;

        use tokio::io::Interest;
        use tokio::net::unix::pipe::Sender;

        // The checked constructor would make the output non-blocking.
        let copy = std::io::stdout().as_fd().try_clone_to_owned();
        if let Ok(output) = copy.and_then(Sender::from_owned_fd_unchecked)
            && output.ready(Interest::ERROR).await.is_ok()
        {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// Catches Ctrl-C from now on.
#[cfg(windows)]
pub fn catch() -> std::io::Result<BoxStream<'static, ()>> {
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(poll_fn(move |context| signal.poll_recv(context)).boxed())
}
