//! Runs a test where no mistake can reach a cloud or its metadata server.

use std::process::Command;
use std::{env, fs, thread};

const INSIDE: &str = "RIVVEN_TEST_ISOLATED";

/// A command that runs the current test again, after the shell words in `prefix`.
pub fn this_test(prefix: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{prefix} \"$@\""), "sh"])
        .arg(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()]);
    command
}

/// Runs `test` in a new process, whose network is only loopback.
pub fn isolated(test: impl AsyncFnOnce()) {
    if env::var_os(INSIDE).is_some() {
        let routes = fs::read_to_string("/proc/self/net/route").unwrap();
        assert!(routes.lines().count() <= 1, "{routes}");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        return runtime.unwrap().block_on(test());
    }
    let prefix = "exec unshare --net sh -c '/usr/sbin/ip link set lo up && exec \"$@\"' sh";
    let output = this_test(prefix)
        .env(INSIDE, "true")
        .env("NO_PROXY", "127.0.0.1,localhost")
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.success() && printed.contains(" 1 passed"),
        "{printed}"
    );
}
