#!/usr/bin/env bash
# Renames an image on each node of the cluster, so that new pods cannot start with the old name.
# Usage: rename-image.sh OLD NEW
. "$(dirname "$0")/lib.sh"
for socket in "$STATE"/run/node-*/containerd.sock; do
  ctr -a "$socket" -n k8s.io images tag --force "$1" "$2" >/dev/null
  ctr -a "$socket" -n k8s.io images remove "$1" >/dev/null
done
