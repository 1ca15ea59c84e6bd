//! Whether a backup is written to the first broker's volume, and which one.

use super::observation::Restore;
use super::observation::rebuild::Stage;

impl Stage {
    /// Chooses the backup for a new volume. `restoreFrom` would return a cluster that has had a volume
    /// to an old state.
    pub fn source<T>(self, restore_from: Option<T>, rebuild_from: Option<T>) -> Option<T> {
        match self {
            Self::Off => restore_from,
            Self::Rebuilding { .. } => rebuild_from,
            Self::Protected | Self::Lost { .. } => None,
        }
    }
}

impl Restore {
    /// Compares the `wanted` backup with the one that is `recorded` on the claim while it is written.
    /// `None`: nothing is restored.
    pub fn of<T: PartialEq>(
        wanted: Option<&T>,
        has_claim: bool,
        recorded: Option<&T>,
    ) -> Option<Self> {
        match (wanted, recorded) {
            (Some(_), _) if !has_claim => Some(Self::Wanted),
            // An existing volume holds either the backup or newer data.
            (_, None) => None,
            (None, Some(_)) => Some(Self::Abandoned),
            _ if wanted != recorded => Some(Self::Outdated),
            _ => Some(Self::Writing {
                done: None,
                failed: None,
                running: None,
            }),
        }
    }
}
