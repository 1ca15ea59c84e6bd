//! Forwards the public paths and methods of earlier releases, so that programs that use this crate
//! keep compiling. This module has no logic, and nothing in this repository uses it.
#![allow(deprecated, reason = "these are the deprecated items")]

mod decisions;
mod methods;
mod renamed;
mod untyped;

pub mod execute {

    pub use crate::k8s::write::error::StepError;
    pub use crate::k8s::write::executor::{Executor, MANAGER, MayWrite};

    pub use crate::compat::decisions::report;

    pub mod status {
        pub use crate::compat::decisions::conditions;
        pub use crate::k8s::write::status::kubernetes_time;
    }
}

pub mod observe {
    pub use self::{
        ClusterView as ClusterSight, ConnectView as ConnectSight, TopicView as TopicSight,
    };
    pub use super::methods::Reading;
    pub use crate::backup::observe::BackupView;
    pub use crate::cluster::view::ClusterView;
    pub use crate::connect::observe::{ConnectView, WorkerSecret};
    pub use crate::k8s::caches::{Cache, Caches};
    pub use crate::k8s::error::ObserveError;
    pub use crate::k8s::kubelets::Kubelets;
    pub use crate::k8s::malformed::RecordedStatus;
    pub use crate::memory::Memory as Refusals;
    pub use crate::observer::Observer;
    pub use crate::restore::observe::RestoreView;
    pub use crate::shared::cluster_ref::serves;
    pub use crate::topic::observe::TopicView;
    pub use rivven_fsm::change::Halt;

    pub mod acls {
        pub use crate::cluster::resolve::acls::{ACL_DEBOUNCE as GATHERED_FOR, is_accepted};
    }

    pub mod caches {
        pub use self::progress::Progress;
        pub use crate::k8s::caches::{Cache, Caches, TopicNames};

        pub mod lean {
            pub use crate::k8s::caches::lean::Lean;
        }

        pub mod progress {
            pub use crate::k8s::caches::progress::{
                Progress, Scope, Unreadable as Blind, describe_scope as place,
            };
        }

        pub mod shallow {
            pub use crate::k8s::caches::shallow::{Each, Shallow};
        }
    }

    pub mod compare {
        pub use crate::k8s::compare::MANAGED_SEPARATELY as APART;
        pub use crate::k8s::compare::{
            DESIRED_HASH, hash, is_current, is_stale as is_behind, was_changed_by_others,
            was_written,
        };
    }

    pub mod kubelets {
        pub use crate::k8s::kubelets::{Kubelets, POLL_INTERVAL as EVERY, PORT};
    }

    pub mod memory {
        pub use crate::k8s::remembered::of;
    }

    pub mod moves {
        pub use crate::cluster::moves::{parse, text};
    }

    pub mod ours {
        pub use crate::k8s::compare::MANAGED_SEPARATELY as APART;
        pub use crate::k8s::merge::{carry_over as remains, merged, with_hashes as stamped};
    }

    pub mod packed {
        pub use crate::k8s::caches::packed::Packed;
    }

    pub mod pod {
        pub use crate::k8s::pod::{
            APPLICATION, RESTARTED, REVISION, address, claim, container_id as incarnation, facts,
            stateful_set, time,
        };
    }

    pub mod retention {
        pub use crate::retention::observe::RetentionTarget;
    }
}

pub mod render {
    pub use crate::cluster::render::{
        Generation, Input, Material, NOTES, admit_operator_of, cluster, cluster_of, operator_of,
        template,
    };

    pub mod acls {
        pub use crate::shared::acls::{
            Rules, TOO_MANY, entries, entries_except as found_beside, entries_of as found, file,
        };
    }

    pub mod backup {
        pub use crate::backup::render::{Input, cron_job, job};
    }

    pub mod connect {

        pub use crate::connect::render::{
            File, Input, files, noted, objects, secret_hash, source_hash,
        };

        pub mod text {
            pub use crate::connect::render::text::{Node, escaped, file};
        }

        pub mod translate {
            pub use crate::connect::render::translate::{
                RELEASED_IMAGE, SecretData, Translated, check_source, sink, source,
                unsupported as lacking, variable,
            };
        }
    }

    pub mod publish {
        pub use crate::restore::render::{fingerprint as what, job};
    }

    pub mod restore {
        pub use crate::compat::untyped::{job, purpose, volume};
    }
}
