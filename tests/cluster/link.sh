#!/usr/bin/env bash
# Cuts a node's kubelet off from the API server, or connects it again. Its pods keep running and keep their network.
# Usage: link.sh NUMBER down|up
. "$(dirname "$0")/lib.sh"
for side in --source --destination; do
  rule=(INPUT "$side" "$(api_address "$1")" -j DROP)
  while in_ns iptables -w -D "${rule[@]}" 2>/dev/null; do :; done
  [ "$2" = up ] || in_ns iptables -w -I "${rule[@]}"
done
