//! Terminates TLS for a broker.

fn main() {}
