//! The faults that applications meet with the published client. Each check must fail on the bare
//! broker, and pass through the proxy. One that passes on a later release names a workaround that can go.

mod consumers;
mod deletions;
mod limits;
mod producers;
mod site;
mod transactions;
