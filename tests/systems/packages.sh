#!/usr/bin/env bash
# Installs programs from the checkout with `cargo install`, as the manual does, but unoptimized.
# Usage: RIVVEN_CACHE=FOLDER packages.sh ROOT PACKAGE...
set -euo pipefail
root=$1
shift
export CARGO_TARGET_DIR=$RIVVEN_CACHE/packages/target CARGO_INCREMENTAL=0
# Cargo would take our crates of an earlier run for current, even for another commit. The dependencies stay compiled.
cargo clean --quiet --workspace
for name in "$@"; do
  manifest=$(grep -lx "name = \"$name\"" Cargo.toml crates/*/Cargo.toml)
  cargo install --debug --force --root "$root" --locked --path "$(dirname "$manifest")"
done
