//! Tells our own programs from applications, by the name in their handshake. It grants no right.
//!
//! Our programs, also older ones that still run, detect lost records by two things that the
//! workarounds hide from applications: a connection ends with the broker's process, and a read
//! returns nothing where records are missing.

/// Who has sent a request.
pub(crate) struct Client {
    /// The user, or without a login the address.
    pub(crate) name: String,
    /// For whom the request counts against shared limits: the client's guest namespace, or else the client.
    pub(crate) tenant: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Peer {
    /// It gets only committed records, unless it asks for the others. Most clients cannot ask for a level.
    Application,
    /// A backup's second connection, which reads as an application does, but must see open transactions.
    Probe,
    /// Backups and sinks get only committed records. Their partitions end before the first open
    /// transaction, or they would pass the records that are held back as a gap.
    Copier,
    /// Sources examine the log as it is stored.
    Examiner,
    /// It examines the log too. The topics that it creates or configures outlast a client's deletion.
    Operator,
}

impl Peer {
    pub(crate) fn named(client_id: &str) -> Self {
        match client_id {
            "rivven-backup" | "rivven-worker" => Self::Copier,
            "rivven-backup-probe" => Self::Probe,
            "rivven-worker-source" => Self::Examiner,
            "rivven-operator" => Self::Operator,
            _ => Self::Application,
        }
    }

    /// Whether the workarounds hide a restart of the broker, and the gaps in a partition.
    pub(crate) const fn is_spared_faults(self) -> bool {
        matches!(self, Self::Application | Self::Probe)
    }

    pub(super) fn reads_committed(self, isolation_level: Option<u8>) -> bool {
        match self {
            Self::Application => matches!(isolation_level, None | Some(1)),
            Self::Copier => true,
            Self::Probe | Self::Examiner | Self::Operator => false,
        }
    }
}
