//! Where the sequences of a cluster begin. With one more event, they reach every edge, guard and premise.

use super::{
    CRASH, Cluster, LOGINS, RELEASED, ROUNDING, SETTING, STOP, STORAGE, TWO_STAGES, UPGRADE, csi,
    replicas,
};
use crate::sequences::run::Run;
use crate::sequences::world::{RECONCILE, SETTLE, Script, minutes, rounds};

pub const STARTS: &[Script] = &[
    &[],
    &[SETTLE],
    &[SETTLE, SETTING],
    &[SETTLE, SETTING, ("broker {n} falls behind", 0)],
    &[SETTLE, CRASH],
    &[SETTLE, STORAGE],
    &[SETTLE, replicas(5)],
    &[SETTLE, replicas(2)],
    &[RELEASED, SETTLE],
    &[
        ("the first spec has one broker of a tested version", 0),
        SETTLE,
        ("the version rises by {n}", 1),
    ],
    &[RELEASED, SETTLE, CRASH],
    &[RELEASED, SETTLE, STORAGE],
    &[
        RELEASED,
        SETTLE,
        ("the driver becomes one of kind {n}", 0),
        STORAGE,
    ],
    &[
        RELEASED,
        SETTLE,
        ("the maintenance window closes", 0),
        ("the disk fills", 0),
    ],
    &[RELEASED, SETTLE, ("the disk breaks", 0)],
    &[RELEASED, ("the first storage class is mistyped", 0)],
    &[RELEASED, SETTLE, ("the pods are {n} generations old", 4)],
    &[
        RELEASED,
        LOGINS,
        SETTLE,
        UPGRADE,
        ("the operator's image cannot be pulled", 0),
    ],
    &[
        RELEASED,
        SETTLE,
        ("a transaction aborts", 0),
        ("broker {n} is evicted", 0),
    ],
    &[
        RELEASED,
        LOGINS,
        SETTLE,
        SETTING,
        SETTLE,
        CRASH,
        ("only namespaces up to {n} may connect", 2),
    ],
    &[
        RELEASED,
        SETTLE,
        CRASH,
        ("the pod's Secret is replaced by another", 0),
    ],
    &[
        RELEASED,
        SETTLE,
        ("storage.rebuild is set", 0),
        SETTLE,
        ("claim {n} is deleted", 0),
        ("broker {n} is evicted", 0),
    ],
    &[
        RELEASED,
        SETTLE,
        ("storage.rebuild is set", 3),
        ("onNodeLoss is set", 3),
        SETTLE,
        ("the node is declared dead", 0),
    ],
    &[
        RELEASED,
        SETTLE,
        ("the disk comes back blank", 0),
        rounds(4),
    ],
    &[
        RELEASED,
        SETTLE,
        ("claim {n} is deleted", 0),
        ("broker {n} is evicted", 0),
        rounds(4),
        ("an empty start is confirmed", 0),
    ],
    &[RELEASED, SETTLE, SETTING, RECONCILE],
    &[rounds(2)],
    &[SETTLE, ("the StatefulSet is deleted without its pods", 0)],
    &[RELEASED, SETTLE, ("the version is mistyped", 0)],
    &[
        RELEASED,
        SETTLE,
        ("storage.rebuild is set", 0),
        ("onNodeLoss is set", 0),
        SETTLE,
        ("the node is declared dead", 0),
        RECONCILE,
        RECONCILE,
    ],
    &[
        RELEASED,
        SETTLE,
        ("no resizer runs", 0),
        CRASH,
        rounds(3),
        STORAGE,
    ],
    &[SETTLE, STOP, rounds(2)],
    // Rollbacks that are due or have happened, with stricter logins and with new ones.
    &[
        RELEASED,
        ("logins become those of kind {n}", 1),
        SETTLE,
        ("logins become those of kind {n}", 3),
        CRASH,
        rounds(4),
    ],
    &[
        RELEASED,
        ("only namespaces up to {n} may connect", 1),
        SETTLE,
        ("only namespaces up to {n} may connect", 2),
        LOGINS,
        CRASH,
        rounds(4),
    ],
    // The last good pod has no proxy to hide the aborted records.
    &[
        RELEASED,
        SETTLE,
        ("a transaction aborts", 0),
        ("proxyDisabled is toggled", 0),
        SETTLE,
        ("proxyDisabled is toggled", 0),
        CRASH,
        rounds(4),
    ],
    &[RELEASED, SETTLE, CRASH, rounds(12), minutes(1)],
    &[RELEASED, SETTLE, ("the pod outgrows its quota", 0), LOGINS],
    &[SETTLE, CRASH, rounds(8)],
    &[
        SETTLE,
        ("the maintenance window closes", 0),
        ("the version rises by {n}", 1),
        rounds(2),
    ],
    &[
        RELEASED,
        SETTLE,
        ("no node has room for the proxy", 0),
        SETTING,
        rounds(2),
    ],
    &[
        RELEASED,
        SETTLE,
        ("proxyDisabled is toggled", 0),
        SETTLE,
        ("the maintenance window closes", 0),
        STORAGE,
    ],
    &[
        RELEASED,
        SETTLE,
        ("broker {n} stops answering", 0),
        ("a restart is requested with --now", 0),
    ],
    // A voter without replicas has missed a change of the members, and the next change is due.
    &[
        SETTLE,
        replicas(4),
        SETTLE,
        ("broker {n} falls behind", 3),
        replicas(5),
        rounds(10),
        replicas(4),
    ],
    // Expansions in two stages.
    &[RELEASED, TWO_STAGES, SETTLE, STORAGE, rounds(2), RECONCILE],
    &[RELEASED, csi(0), SETTLE, STORAGE, rounds(4)],
    &[csi(1), SETTLE, STORAGE, rounds(4)],
    &[
        RELEASED,
        TWO_STAGES,
        SETTLE,
        ROUNDING,
        SETTLE,
        minutes(8 * 60),
    ],
    &[TWO_STAGES, SETTLE, STOP, rounds(3), STORAGE, rounds(3)],
    &[
        RELEASED,
        SETTLE,
        ("a restart of all brokers is requested", 0),
        RECONCILE,
    ],
];

#[test]
fn a_first_transaction_during_a_change_leaves_the_broker_with_a_proxy_that_runs() {
    const TRANSACTION: (&str, u32) = ("the proxy reports a transaction", 0);
    for obstacle in [
        "the operator's image cannot be pulled",
        "a quota leaves no room for the proxy",
    ] {
        for order in [[TRANSACTION, RECONCILE], [RECONCILE, TRANSACTION]] {
            let mut run = Run::<Cluster>::after(&[
                RELEASED,
                SETTLE,
                UPGRADE,
                (obstacle, 0),
                ("the version becomes 0.6.0", 0),
            ]);
            run.script(&order);
            run.script(&[rounds(8)]);
            run.assert_safe(obstacle);
            assert!(
                run.world.serves(0) && run.world.pods_created == 1,
                "{obstacle} {order:?}"
            );
        }
    }
}

#[test]
fn no_further_size_is_requested_under_a_broker_without_the_proxy_at_any_point_of_an_expansion() {
    let start = Run::<Cluster>::after(&[
        RELEASED,
        TWO_STAGES,
        SETTLE,
        ("proxyDisabled is toggled", 0),
        SETTLE,
        STORAGE,
    ]);
    for count in 0..12 {
        let mut run = start.clone();
        run.script(&[rounds(count), RECONCILE]);
        run.world.stateful_set_controller(0);
        run.script(&[STORAGE, RECONCILE, RECONCILE, SETTLE]);
        run.assert_safe(count);
    }
}
