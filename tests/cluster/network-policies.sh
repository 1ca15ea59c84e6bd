#!/usr/bin/env bash
# Has NetworkPolicies enforced, or not any more.
# Usage: network-policies.sh on|off
. "$(dirname "$0")/lib.sh"
# What the node itself sends is not forwarded, and policies admit it always. nftables would need a queue, which not every
# kernel has.
rule=(FORWARD -p tcp -m conntrack --ctstate NEW -j NFQUEUE --queue-num 100 --queue-bypass)
pid=$STATE/run/network-policies.pid
off() {
  while in_ns iptables -w -t mangle -D "${rule[@]}" 2>/dev/null; do :; done
  [ ! -e "$pid" ] || kill "$(cat "$pid")" 2>/dev/null || true
  rm -f "$pid"
}
decides() { in_ns grep -q '^ *100 ' /proc/self/net/netfilter/nfnetlink_queue; }
off
[ "$1" = on ] || exit 0
start network-policies "$BIN/network-policies" --kubeconfig="$STATE/admin.conf"
await "a controller of NetworkPolicies" decides
in_ns iptables -w -t mangle -A "${rule[@]}"
