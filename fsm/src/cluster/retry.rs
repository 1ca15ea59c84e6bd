//! Poll intervals for changes that no watch reports.

use std::time::Duration;

/// While brokers are expected to respond, or to finish a request.
pub(crate) const BROKERS: Duration = Duration::from_millis(500);
/// While a prerequisite is missing, such as a Secret.
pub(crate) const PREREQUISITE: Duration = Duration::from_secs(10);
/// While a certificate is being issued.
pub(crate) const CERTIFICATE_ISSUED: Duration = Duration::from_secs(2);
/// While a certificate is in use: its Secret may hold a renewed one. The proxy serves it without
/// the operator, so clients may already fail when the operator learns of a new CA or name.
pub(crate) const CERTIFICATE_RENEWED: Duration = Duration::from_secs(20);
/// While the API server or the storage refuses a larger volume.
pub(crate) const EXPANSION: Duration = Duration::from_mins(1);
/// While the node of a single broker has failed. Nodes and volumes are not watched.
pub(crate) const NODE: Duration = Duration::from_secs(2);

/// While the pod of a backup stops, before a rebuild.
pub(crate) const BACKUP_STOPPED: Duration = Duration::from_secs(2);
