# shellcheck shell=bash disable=SC2034 # The other scripts use the variables.
# Sourced by the other scripts. The caller (`cargo xtask`) gives the environment:
#   RIVVEN_BIN      where etcd, kubectl and the other tools are
#   RIVVEN_KUBERNETES  where the servers of the selected Kubernetes release are
#   RIVVEN_CLUSTER  name of the cluster: its network namespace is rivven-NAME
#   RIVVEN_STATE    where the cluster keeps its state
#   RIVVEN_SUBNET   the first three octets of its link to this machine
set -euo pipefail
: "${RIVVEN_BIN:?}" "${RIVVEN_CLUSTER:?}" "${RIVVEN_STATE:?}" "${RIVVEN_SUBNET:?}"
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
BIN=$RIVVEN_BIN STATE=$RIVVEN_STATE
# containerd, runc and the CNI plugins are unpacked there and not installed, so they do not replace those of a Docker.
RUNTIME=$(dirname "$BIN")/runtime
export PATH=$RUNTIME/usr/bin:$RUNTIME/usr/sbin:$PATH:/usr/sbin:/sbin KUBECACHEDIR=$STATE/kube-cache
NETNS=rivven-$RIVVEN_CLUSTER
LINK=rv-$RIVVEN_CLUSTER
# The demo's database is not below $STATE, which the user postgres cannot reach.
POSTGRES=/var/lib/$NETNS-postgres
HOST_IP=$RIVVEN_SUBNET.1 NODE_IP=$RIVVEN_SUBNET.2
# Everything runs in one network namespace, entered by nsenter: `ip netns exec` remounts /sys, and kubelet would not
# find the cgroups.
in_ns() { nsenter --net="/run/netns/$NETNS" "$@"; }
start() {
  local name=$1
  shift
  # Not by in_ns: a function in the background is a shell of its own, and the pid file would name that shell.
  nsenter --net="/run/netns/$NETNS" setsid nohup "$@" >"$STATE/log/$name.log" 2>&1 </dev/null &
  echo $! >"$STATE/run/$name.pid"
}
# The processes of all containers, also of those whose runtime was killed: those in the cgroups of the cluster's nodes.
# The kernel lists one that this shell cannot see as 0, by which `kill` would understand the caller's own process group.
contained() { # [root] [node number]
  local groups=${1:-/sys/fs/cgroup}
  find "$groups"/*/"$NETNS"-[0-9]* "$groups"/"$NETNS"-[0-9]* -path "*/$NETNS-${2:-*}/*" -name cgroup.procs -exec cat {} + 2>/dev/null | awk '$1 > 1' | sort -u
}
# Removes what the containers of a node have left outside the state, in folders that cannot be configured.
forget_tasks() { # the node's folder in $STATE/run
  local task
  for task in "$1"/containerd/io.containerd.runtime.v2.task/k8s.io/*; do
    # shellcheck disable=SC2046 # The list of sockets is split on purpose.
    [ ! -d "$task" ] || rm -f /var/lib/cni/results/*-"${task##*/}"-* $(grep -sho '/run/containerd/s/[0-9a-f]*' "$task"/{address,bootstrap.json})
  done
}
# Each kubelet reaches the API server at an address of its own, so that a firewall rule can cut off one node.
api_address() { echo "127.0.1.$1"; }
admin() { in_ns "$BIN/kubectl" --kubeconfig "$STATE/admin.conf" "$@"; }
# Fails with the end of the log if one of the servers that `start` has started has exited.
servers_run() {
  local file name
  for file in "$STATE"/run/*.pid; do
    [ -s "$file" ] || continue
    ! grep -qs '^State:[[:space:]]*[^[:space:]ZX]' "/proc/$(<"$file")/status" || continue
    name=$(basename "$file" .pid)
    echo "$name has exited. The end of $STATE/log/$name.log:"
    tail -n 5 "$STATE/log/$name.log"
    return 1
  done >&2
}
# Waits for a command to succeed. The limit suits a slow machine, because a server that exits ends the wait at once.
await() {
  local what=$1 deadline=$((SECONDS + 900)) began pause
  shift
  echo "waiting for $what" >&2
  until began=${EPOCHREALTIME//[.,]/} && "$@" >/dev/null 2>&1; do
    # On a slow machine, kubectl would otherwise take a whole core from the server that it waits for.
    pause=$((100000 + 2 * (${EPOCHREALTIME//[.,]/} - began)))
    servers_run || return 1
    ((SECONDS < deadline)) || { echo "timed out after 15 minutes waiting for $what; the logs are in $STATE/log" >&2 && return 1; }
    sleep "$((pause < 10000000 ? pause : 10000000))e-6"
  done
}
# Creates the cgroup for the pods of a node, without which its kubelet exits. Its high weight gives the pods precedence over
# the API server and the tests, as on a node of their own.
create_cgroup() { # name [root]
  local group=$1 root=${2:-/sys/fs/cgroup} controller file
  if [ -f "$root/cgroup.controllers" ]; then # v2
    mkdir -p "$root/$group"
    # systemd disables the controllers that it does not need, unless a group below the root has enabled them too.
    for file in "$root"/{,"$group"/}cgroup.subtree_control; do
      grep -owE 'cpu|cpuset|memory|hugetlb|pids' "$root/cgroup.controllers" | sed 's/^/+/' | paste -sd ' ' >"$file"
    done
    echo 800 >"$root/$group/cpu.weight"
  else
    for controller in "$root"/*/; do mkdir -p "$controller/$group" 2>/dev/null || true; done
    echo 8192 >"$root/cpu/$group/cpu.shares"
    # A new cpuset has no processors until it is given some.
    for file in cpuset.cpus cpuset.mems; do cat "$root/cpuset/$file" >"$root/cpuset/$group/$file"; done
  fi
}
# Both work in the folder of the keys.
certificate() { # name subject [subjectAltName]
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.csr" -subj "$2" 2>/dev/null
  openssl x509 -req -in "$1.csr" -CA ca.crt -CAkey ca.key -set_serial "0x$(openssl rand -hex 8)" -days 365 -out "$1.crt" \
    -extfile <(echo "extendedKeyUsage=serverAuth,clientAuth"; [ -z "${3:-}" ] || echo "subjectAltName=$3") 2>/dev/null
}
kubeconfig() { # user file [address]
  cat >"$2" <<Y
apiVersion: v1
kind: Config
clusters: [{name: rivven-$RIVVEN_CLUSTER, cluster: {server: "https://${3:-$NODE_IP}:6443", ${3:+tls-server-name: localhost, }certificate-authority-data: $(base64 -w0 ca.crt)}}]
users: [{name: $1, user: {client-certificate-data: $(base64 -w0 "$1.crt"), client-key-data: $(base64 -w0 "$1.key")}}]
contexts: [{name: rivven-$RIVVEN_CLUSTER, context: {cluster: rivven-$RIVVEN_CLUSTER, user: $1}}]
current-context: rivven-$RIVVEN_CLUSTER
Y
}
