//! The volume claims of the brokers: how large, how full, and how far they have grown.

use chrono::{DateTime, Utc};

/// The volume claim of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub name: String,
    /// Sent as a precondition with every write and delete of the claim.
    pub uid: String,
    /// The claim carries this cluster's uid, which proves that it is ours.
    pub ours: bool,
    pub bound: bool,
    /// The `PersistentVolume` that the claim is bound to.
    pub volume: Option<String>,
    pub deleting: bool,
    /// The label `app.kubernetes.io/instance`, by which deployment tools find the objects of an
    /// application.
    pub application: Option<String>,
    pub requested: u64,
    /// The size that the operator last requested, from the claim's annotation. Any other request came
    /// from a user.
    pub asked: Option<u64>,
    pub asked_at: Option<DateTime<Utc>>,
    pub resize: Resize,
    /// Set if the API server refused the desired size.
    pub refused: Option<RejectedRequest>,
    /// `status.capacity`, once bound.
    pub capacity: Option<u64>,
    /// Since when the broker has held no replica, from the claim's annotation.
    pub empty_since: Option<DateTime<Utc>>,
    pub usage: Usage,
    /// The target size of an automatic expansion of all volumes, from the claim's annotation.
    pub grows_to: Option<u64>,
}

impl Claim {
    /// When the operator requested the present size. `None`: a user has requested it.
    pub fn requested_at(&self) -> Option<DateTime<Utc>> {
        self.asked_at.filter(|_| self.asked == Some(self.requested))
    }

    /// Lists the names of these claims for a message. `None` if there are none.
    pub(crate) fn names<'a>(claims: impl IntoIterator<Item = &'a Self>) -> Option<String> {
        let names: Vec<&str> = claims.into_iter().map(|it| it.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Whether a file system of this size holds more than this volume, so that a larger claim adds no space.
    pub fn shares_file_system(&self, file_system_bytes: u64) -> bool {
        // Drivers round up to whole GiB, but after an expansion the kubelet reports the request as the capacity.
        const ROUNDING: u64 = 1 << 30;
        let own = self.requested.max(self.capacity.unwrap_or(0));
        file_system_bytes > own.saturating_add(ROUNDING)
    }
}

/// The progress of a volume expansion.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Resize {
    /// The claim reports no resize status.
    NotReported,
    /// The volume has grown. Its file system grows when a pod mounts it.
    FileSystem,
    /// The storage driver has failed and retries.
    Failing { why: String },
    /// The storage driver has failed and does not retry.
    Failed { why: String },
}

/// The API server refused a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRequest {
    /// The API server's message.
    pub message: String,
    /// Enough time has passed to retry the request.
    pub retry: bool,
}

/// How full a volume is, according to the kubelet of its broker's node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Usage {
    /// The operator does not read the usage.
    #[default]
    NotRead,
    /// The usage could not be read.
    Unknown {
        why: String,
    },
    Known(Figures),
}

impl Usage {
    pub const fn known(&self) -> Option<&Figures> {
        match self {
            Self::Known(figures) => Some(figures),
            Self::NotRead | Self::Unknown { .. } => None,
        }
    }
}

/// The usage that a kubelet reports for a volume. The volume may have grown since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    pub used: u64,
    /// The size of the file system, used and free.
    pub capacity: u64,
    /// How full the volume is, rounded by [`percent`].
    pub percent: u32,
}

/// The granularity of reported percentages. The exact number would change the status with every record.
pub const PERCENT_STEP: u32 = 5;

/// How full a volume is, rounded down to a multiple of `PERCENT_STEP`.
///
/// The previous value, `before`, is kept until the usage has clearly left that step. Otherwise a volume
/// that hovers around 85 % would change the status at every reconcile.
pub fn percent(used: u64, capacity: u64, before: Option<u32>) -> u32 {
    let exact = used
        .saturating_mul(100)
        .checked_div(capacity)
        .map_or(100, |percent| percent.min(100));
    let exact = u32::try_from(exact).unwrap_or(100);
    let stays = |before: &u32| exact + 3 > *before && exact < before + PERCENT_STEP;
    before
        .filter(stays)
        .unwrap_or(exact / PERCENT_STEP * PERCENT_STEP)
}

/// Bytes as a quantity in the largest binary unit that keeps them exact.
pub fn quantity(bytes: u64) -> String {
    const UNITS: [(u32, &str); 6] = [
        (6, "Ei"),
        (5, "Pi"),
        (4, "Ti"),
        (3, "Gi"),
        (2, "Mi"),
        (1, "Ki"),
    ];
    let exact = UNITS
        .iter()
        .find(|(power, _)| bytes > 0 && bytes.is_multiple_of(1024_u64.pow(*power)));
    exact.map_or_else(
        || bytes.to_string(),
        |(power, unit)| format!("{}{unit}", bytes / 1024_u64.pow(*power)),
    )
}
