//! The state machines of the Rivven operator.
//!
//! A kind's `Observation` goes in, and a [`reconcile::Decision`] comes out. Nothing here uses Kubernetes, a socket,
//! a clock or a random number; `now` is an argument. The operator writes the decision's status and runs its
//! steps, and the next observation shows whether they took effect.
//!
//! # Example
//!
//! A topic has three partitions. Its spec first asks for six, and then for two.
//!
//! ```
//! use rivven_fsm::Phase;
//! use rivven_fsm::facts::Cluster;
//! use rivven_fsm::reconcile::Meta;
//! use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};
//! use rivven_fsm::topic::{self, Acls, Observation, Owners, Reported, RequestedSpec, Retention, Step};
//!
//! let mut observed = Observation {
//!     meta: Meta { last_phase: Some(Phase::Ready), ..Meta::default() },
//!     created_at: None,
//!     deletion: None,
//!     finalizer: true,
//!     requested: RequestedSpec {
//!         topic: "orders".into(),
//!         partitions: 6,
//!         replication: 1,
//!         config: [].into(),
//!         problems: vec![],
//!     },
//!     ignored: vec![],
//!     cluster: Cluster::Ready { uid: "cluster-uid".into(), replicates: false, brokers: 1 },
//!     withheld: None,
//!     // This object has created the topic, and no other object claims it.
//!     owners: Owners { owned_on_cluster: Some("cluster-uid".into()), ..Owners::default() },
//!     adopt: false,
//!     adoptable: true,
//!     unread: None,
//!     reported: Reported::Present { partitions: 3, replication: None, config: [].into() },
//!     acls: Acls::None,
//!     rules: None,
//!     retention: Retention::default(),
//! };
//!
//! let decision = topic::decide(&observed);
//! assert_eq!(decision.status().phase(), Phase::Scaling);
//! assert_eq!(decision.steps(), [Step::Grow { partitions: 6 }]);
//!
//! // A guard refuses to remove partitions, and the topic stays in use.
//! observed.requested.partitions = 2;
//! let decision = topic::decide(&observed);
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
//! | the `Observation` and the `Step` of a kind | [`cluster`], [`topic`], [`user`], [`connect`], [`backup`], [`restore`] |
//! | the result, and how its steps are run | [`reconcile::Decision`], [`reconcile::StepPolicy`] |
//! | what is reported | [`status::Status`], [`status::Reason`], [`status::ConditionType`] |
//! | phases and their transitions | [`Phase`], [`TransitionTable`] |
//! | the checks before a step | [`reconcile::Guard`] |
//! | which spec is in force, and its rollback | [`change`] |
//! | which records may be deleted | [`retention`] |
//! | the steps of `kubectl rivven recover` | [`recovery`] |
//!
//! The crate's README follows one rollout through the code.

// `pub` means that another crate or a test program uses the item.
#![warn(unreachable_pub)]

pub mod access;
pub mod backup;
pub mod certificate;
pub mod change;
pub mod cluster;
pub mod connect;
pub mod facts;
mod phase;
pub mod reconcile;
pub mod recovery;
pub mod restore;
pub mod retention;
pub mod schedule;
pub mod status;
pub mod text;
pub mod topic;
pub mod user;
pub mod window;

pub use phase::{Edge, IllegalTransition, Kind, Phase, TransitionTable};
