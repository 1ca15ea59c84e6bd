//! The forwarder.

use std::process::Command;

use crate::support::access::assert_contains;

#[test]
fn it_listens_only_on_loopback() {
    // Without a broker it cannot start, even if the address were accepted.
    let mut command = Command::new(env!("CARGO_BIN_EXE_rivven-proxy"));
    assert_contains(
        command.args(["forward", "--listen=0.0.0.0:0"]).output(),
        "use a loopback address",
    );
}
