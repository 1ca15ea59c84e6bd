//! How many requests to the API server an everyday operation may cost, without leases and watches. The tests of the
//! model, `cargo xtask measure` and the manual share these limits.

#[derive(Clone, Copy)]
pub struct Budget {
    /// The title of its row in the manual.
    pub operation: &'static str,
    pub requests: usize,
}

const fn budget(operation: &'static str, requests: usize) -> Budget {
    Budget {
        operation,
        requests,
    }
}

pub const SMALLEST_CLUSTER: Budget = budget("the smallest cluster", 16);
pub const SECURED_CLUSTER: Budget = budget("a cluster with TLS and logins", 45);
pub const EXPANSION: Budget = budget("an expansion", 32);
pub const RESTART: Budget = budget("a planned restart with one topic", 42);
pub const CONNECT: Budget = budget("a connect", 24);
pub const USER: Budget = budget("a user", 13);

pub const ALL: [Budget; 6] = [
    SMALLEST_CLUSTER,
    SECURED_CLUSTER,
    EXPANSION,
    RESTART,
    CONNECT,
    USER,
];
