//! What each command costs, and how that grows with the number of topics.

mod benchmark;
mod site;
mod timer;
