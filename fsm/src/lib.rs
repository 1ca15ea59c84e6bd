//! The state machines of the Rivven operator.
//!
//! A kind's `Input` goes in, and a [`reconcile::Decision`] comes out. Nothing here uses Kubernetes, a socket,
//! a clock or a random number; `now` is an argument. The operator writes the decision's status and runs its
//! steps, and the next observation shows whether they took effect.
//!
//! # Example
//!
//! A topic has three partitions. Its spec first asks for six, and then for two.
//!
//! ```
//! use rivven_fsm::status::{ConditionType, Reason};
//! use rivven_fsm::topic::{Acls, Cluster, Findings, Input, Observation, Reported, RequestedSpec, Step};
//! use rivven_fsm::{ConditionStatus, Phase, Subject};
//!
//! let mut observed = Observation {
//!     recorded: Some(Phase::Ready),
//!     requested: RequestedSpec {
//!         topic: "orders".into(),
//!         partitions: 6,
//!         replication: 1,
//!         config: [].into(),
//!         problems: vec![],
//!     },
//!     reported: Reported::Present { partitions: 3, replication: None, config: [].into() },
//!     cluster: Cluster::Ready { uid: "cluster-uid".into(), replicates: false, brokers: 1 },
//!     // This object has created the topic, and no other object claims it.
//!     mark: Some("cluster-uid".into()),
//!     finalizer: true,
//!     deletion: None,
//!     adopt: false,
//!     adoptable: true,
//!     older: None,
//!     heir: None,
//!     unread: None,
//!     acls: Acls::None,
//! };
//! let (subject, findings) = (Subject::default(), Findings::default());
//!
//! let decision = Input::new(&subject, &observed, &findings).decision();
//! assert_eq!(decision.status().phase(), Phase::Scaling);
//! assert!(decision.own_steps().eq(&[Step::Grow { partitions: 6 }]));
//!
//! // A guard refuses to remove partitions, and the topic stays in use.
//! observed.requested.partitions = 2;
//! let decision = Input::new(&subject, &observed, &findings).decision();
//! assert!(decision.steps().is_empty());
//! assert_eq!(decision.status().phase(), Phase::Ready);
//! let accepted = decision.status().condition(ConditionType::SpecAccepted).unwrap();
//! assert_eq!(accepted.status, ConditionStatus::False);
//! assert_eq!(accepted.reason, Reason::PartitionShrinkRefused);
//! ```
//!
//! # Where to look
//!
//! | For | See |
//! |---|---|
//! | the `Input` and the `Step` of a kind | [`cluster`], [`topic`], [`user`], [`connect`], [`backup`], [`restore`] |
//! | the result, and how its steps are run | [`reconcile::Decision`], [`reconcile::Rules`] |
//! | what is reported | [`status::Status`], [`status::Reason`], [`status::ConditionType`] |
//! | phases and their transitions | [`Phase`], [`TransitionTable`] |
//! | the checks before a step | [`reconcile::Guard`] |
//! | which spec is in force, and its rollback | [`change`] |
//! | which records may be deleted | [`retention`] |
//! | the steps of `kubectl rivven recover` | [`recovery`] |
//!
//! The [`Reason`] at this root is the subset of [`status::Reason`] that plans and observations hold.
//!
//! The crate's README follows one rollout through the code.

pub mod access;
pub mod backup;
pub mod certificate;
pub mod change;
pub mod cluster;
pub mod connect;
pub mod decision;
mod facts;
pub mod guard;
mod input;
pub mod lag;
pub mod pattern;
pub mod phase;
pub mod reason;
pub mod reconcile;
pub mod recovery;
pub mod restore;
pub mod retention;
pub mod schedule;
pub mod shell;
pub mod status;
pub mod topic;
pub mod user;
pub mod versions;
pub mod window;

pub use decision::Blocked;
pub use facts::{ArchiveJob, Held, Jobs};
pub use input::{Input, Subject};
pub use phase::{Edge, IllegalTransition, Kind, Phase, TransitionTable};
pub use reason::{Cause, Reason};
pub use status::{ConditionStatus, Planned};
