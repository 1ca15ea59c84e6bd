#!/usr/bin/env bash
# Loads an image archive into each node of the cluster.
# Usage: import.sh FILE
. "$(dirname "$0")/lib.sh"
for socket in "$STATE"/run/node-*/containerd.sock; do
  ctr -a "$socket" -n k8s.io images import "$1" >/dev/null
done
