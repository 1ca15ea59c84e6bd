#!/usr/bin/env bash
# Runs in the stock machine: starts the local cluster, runs the quick start, removes the cluster, and checks that the machine is as before.
# Usage: guest.sh [PACKAGE …]   the services that the machine's owner has installed
set -euo pipefail
cache=$HOME/.cache/rivven-operator services=$*
xtask() { "$RIVVEN_PROGRAMS/xtask-preflight" "$@"; }
# The serial console drops what it has not sent when the machine powers off; stty waits for that.
trap '[ $? = 0 ] || tail -n 15 "$cache"/demo/{log,node-1/pod-logs/*/*}/*.log || true; stty -F /dev/ttyS0 drain sane' EXIT

# What must not change, even while the cluster runs.
owner() {
  sysctl vm.overcommit_memory kernel.panic kernel.panic_on_oops kernel.keys net.ipv4.ip_forward fs.inotify
  grep -s 1 /proc/sys/net/bridge/bridge-nf-call-* || true
  nft --stateless list ruleset 2>/dev/null
  ss --no-header --listening --tcp --numeric | awk '{print $4}' | sort
  find ~/.kube -printf '%p %T@\n'
  if [ -n "$services" ]; then
    docker inspect --format '{{.State.Status}} {{.State.StartedAt}}' owners
    docker images --quiet
    runuser -u postgres -- psql -Atc 'SELECT pg_postmaster_start_time()'
  fi
}
# What the cluster adds to, and must remove again.
resources() {
  # Without kernel threads and this pipeline. udev and PostgreSQL start workers whenever they like.
  ps --deselect --ppid 2 --sid $$ -o comm= | grep -vE 'udev|postgres' | sort
  findmnt --list --noheadings --output TARGET | grep -v binfmt_misc | sort
  find /sys/fs/cgroup -type d -not -name '*binfmt_misc*' | sort
  find /sys/class/net /run/{netns,containerd} /var/log/containers /var/lib/cni -not -type d 2>/dev/null | sort || true
  ip route && ip rule && losetup --all
}

systemctl is-system-running --wait || systemctl --failed --no-pager
echo "Debian $(</etc/debian_version), Linux $(uname -r), $(stat -fc %T /sys/fs/cgroup), $(iptables --version)"
mkdir ~/.kube && echo "the owner's kubeconfig" >~/.kube/config
if [ -n "$services" ]; then
  tar -C "$cache/runtime/usr/bin" -c catatonit | docker import - localhost/owners
  docker run --detach --pull never --name owners localhost/owners /catatonit -P
elif pgrep -af 'containerd|postgres|mariadb|prometheus'; then
  echo "The packages have enabled these services." && exit 1
fi

echo "==> another user, on a network that has the cluster's subnet, is told about both"
ip route add blackhole 10.251.0.0/16
refusal=$(runuser -u nobody -- "$RIVVEN_PROGRAMS/xtask-preflight" up 2>&1) && exit 1
echo "$refusal"
[[ $refusal == *"Only root"*RIVVEN_NETWORK* ]]
export RIVVEN_NETWORK=172.29

owner >/run/owner && resources >/run/resources
xtask up
xtask quick-start
owner | diff /run/owner -
xtask down
owner | diff /run/owner -
# systemd needs a moment to reap the killed processes.
for ((n = 0; n < 30; n++)); do
  resources | diff /run/resources - >/run/left && break
  sleep 1
done
[ ! -s /run/left ] || { echo "The cluster has left these behind:" && cat /run/left && exit 1; }
echo "The stock machine has passed after $SECONDS s."
