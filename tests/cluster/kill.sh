#!/usr/bin/env bash
# Sends a signal to a container, by default SIGKILL.
# Usage: kill.sh containerd://ID [SIGNAL], with the ID from the pod's status
. "$(dirname "$0")/lib.sh"
for socket in "$STATE"/run/node-*/containerd.sock; do
  ctr -a "$socket" -n k8s.io tasks kill --signal "${2:-SIGKILL}" "${1#containerd://}" 2>/dev/null && exit
done
exit 1
