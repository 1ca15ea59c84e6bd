#!/bin/bash
# Cargo calls this with the compiler and its arguments for each crate of the workspace. Short tests and benchmarks
# take longer to optimize than to run. Other shells than bash drop variables such as CARGO_BIN_EXE_a-b.
case "$CARGO_PKG_NAME $CARGO_CRATE_NAME $*" in
"rivven-fsm all "* | "rivven-backup all "* | "rivven-operator model "*) ;; # They work for minutes, or measure.
*" --test "* | *" benches/"*) set -- "$@" -C opt-level=0 ;;
esac
exec $RIVVEN_CLIPPY "$@"
