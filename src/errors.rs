//! Human-readable error messages.

use std::error::Error;

/// Returns the API server's message, or else the root cause. Wrapping errors add no information.
pub fn cause(error: &(dyn Error + 'static)) -> String {
    let mut root = error;
    loop {
        if let Some(kube::Error::Api(status)) = root.downcast_ref()
            && !status.message.is_empty()
        {
            return status.message.clone();
        }
        let Some(source) = root.source() else { break };
        root = source;
    }
    let message = root.to_string();
    match message.split_once(" (os error") {
        Some((message, _)) => message.to_lowercase(),
        None => message,
    }
}

/// Returns the [`cause`] of a kube error, which may be boxed.
pub fn in_words(error: &kube::Error) -> String {
    cause(error)
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn cause_is_the_root_error_without_wrappers() {
        // ECONNREFUSED
        let refused =
            kube::Error::Service(io::Error::other(io::Error::from_raw_os_error(111)).into());
        assert_eq!(cause(&refused), "connection refused");
        let forbidden = kube::core::Status::failure("pods is forbidden", "Forbidden").boxed();
        let wrapped = kube::runtime::watcher::Error::WatchFailed(kube::Error::Api(forbidden));
        assert_eq!(cause(&wrapped), "pods is forbidden");
    }
}
