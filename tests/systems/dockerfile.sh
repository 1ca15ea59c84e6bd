#!/usr/bin/env bash
# Builds the Dockerfile as the quick start does, with empty caches and without an image registry: the base image is a Debian system with this checkout's toolchain.
# Usage: RIVVEN_CACHE=FOLDER dockerfile.sh SYSTEM IMAGE ARCHIVE
set -euo pipefail
system=$1 image=$2 archive=$3
work=$RIVVEN_CACHE/buildah
rm -rf "$work" "$archive" && mkdir -p "$work/tmp"
trap 'umount --quiet --recursive "$work/root/overlay" || true; rm -rf "$work"' EXIT
# With a store of its own, so that the images of a Podman stay as they are.
buildah() { TMPDIR=$work/tmp command buildah --root "$work/root" --runroot "$work/run" --storage-driver overlay "$@"; }

base=$(buildah from scratch)
root=$(buildah mount "$base")
cp -a "$system/." "$root"
cp -a "$(rustc --print sysroot)"/{bin,lib} "$root/usr/local"
# Cargo trusts the CAs that it trusts on this machine. The built image gets Debian's bundle.
cp "${CARGO_HTTP_CAINFO:-${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}}" "$root/etc/cargo-ca.crt"
buildah config --env PATH=/usr/local/bin:/usr/bin --env CARGO_HOME=/usr/local/cargo --env CARGO_HTTP_CAINFO=/etc/cargo-ca.crt "$base"
buildah commit --quiet --rm "$base" localhost/rust

build() { buildah build --layers --isolation chroot --pull-never --build-arg BUILDER=localhost/rust --build-arg PROFILE=dev "$@" .; }
TIMEFORMAT='The build took %0R s, with %0U s of user time and %0S s of system time.'
time build --tag "$image"
buildah push --quiet "$image" "oci-archive:$archive:$image"
build --target worker --tag localhost/rivven-worker
buildah run --isolation chroot "$(buildah from --pull-never localhost/rivven-worker)" /rivven-worker --version
echo "The image has $(buildah images --format '{{.Size}}' "$image"), and $(stat -c %s "$archive") bytes compressed."
