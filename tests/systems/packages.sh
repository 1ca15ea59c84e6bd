#!/usr/bin/env bash
# Installs programs with `cargo install`, outside the checkout and unoptimized.
# Usage: RIVVEN_CACHE=FOLDER packages.sh crates ROOT PACKAGE...   from the archives of `cargo package`
#        RIVVEN_CACHE=FOLDER packages.sh git ROOT PACKAGE...      from the last commit, by its URL
set -euo pipefail
source=$1 root=$2 checkout=$PWD
shift 2
# Outside the checkout, rustup would choose its default toolchain.
PATH=$(rustc --print sysroot)/bin:$PATH
export CARGO_TARGET_DIR=$RIVVEN_CACHE/packages/target CARGO_INCREMENTAL=0
# An archive lacks the profiles of the workspace. With the same settings, both sources share most dependencies.
export CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_LTO=off
export CARGO_PROFILE_DEV_BUILD_OVERRIDE_CODEGEN_UNITS=16
# Cargo would take our crates of an earlier run for current, even for another commit. The dependencies stay compiled.
cargo clean --quiet --workspace
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install() { cargo install --debug --force --locked --root "$root" "$@"; }

case $source in
crates)
  packages=() patches=()
  for manifest in Cargo.toml fsm/Cargo.toml crates/*/Cargo.toml; do
    name=$(sed -n '/^name = /{s/.*"\(.*\)"/\1/p;q}' "$manifest")
    packages+=("$name")
    # No registry has our crates.
    patches+=(--config "patch.crates-io.$name.path='$work/$name'")
  done
  cargo package --locked --no-verify --allow-dirty --target-dir "$work" "${packages[@]/#/--package=}"
  cd "$work"
  for name in "${packages[@]}"; do
    mkdir "$name"
    tar -xzf "package/$name"-[0-9]*.crate -C "$name" --strip-components=1
  done
  for name in "$@"; do install "${patches[@]}" --path "$name"; done
  ;;
git)
  commit=$(git rev-parse HEAD)
  cd "$work"
  install --git "file://$checkout" --rev "$commit" "$@"
  ;;
*) echo "unknown source: $source" >&2 && exit 2 ;;
esac
