#!/usr/bin/env bash
# Stops a cluster and removes all it left, also after a killed run. Every process is ended by its own id.
# shellcheck disable=SC2046,SC2086 # Lists of process ids are split on purpose.
. "$(dirname "$0")/lib.sh"
set +e
end() {
  local signal=$1
  shift
  [ $# -eq 0 ] || kill "-$signal" "$@" 2>/dev/null
}
# A pid file may outlive its process: only a process that runs in our namespace or from our state is ours to end.
ours() { [ -d "/proc/$1" ] && tr '\0' ' ' <"/proc/$1/cmdline" | grep -qF "$STATE/"; }
for file in "$STATE"/run/volumes.pid "$STATE"/run/kubelet-*.pid; do # kubelets first, or they would start the containers again
  pid=$(cat "$file" 2>/dev/null)
  [ -n "$pid" ] && ours "$pid" && end KILL "$pid"
done
end KILL $(contained)
for signal in TERM KILL; do
  pids=$(ip netns pids "$NETNS" 2>/dev/null)
  end "$signal" $pids
  for ((n = 0; n < 30; n++)); do
    [ -z "$(ip netns pids "$NETNS" 2>/dev/null)" ] && break
    sleep .1
  done
done
for ((n = 0; n < 20; n++)); do # what a runtime started while it was ended
  left=$(contained)
  [ -z "$left" ] && break
  end KILL $left
  sleep .1
done
# Containers whose shim was killed keep running: they are found by their working state under ours.
for shim in $(grep -slF "$STATE/" /proc/[0-9]*/cmdline 2>/dev/null | cut -d/ -f3); do
  case "$(tr '\0' ' ' 2>/dev/null <"/proc/$shim/cmdline")" in *containerd-shim*) end KILL "$shim" ;; esac
done
awk -v s="$STATE/" 'index($2, s) == 1 {print $2}' /proc/mounts | sort -r | xargs -r -n1 umount -l
losetup -l -n -O NAME,BACK-FILE 2>/dev/null | awk -v s="$STATE/" 'index($2, s) == 1 {print $1}' | xargs -r -n1 losetup -d
ip link del "$LINK" 2>/dev/null
ip netns del "$NETNS" 2>/dev/null
# `ip netns add` has made this folder a mount point.
[ ! -d "$STATE" ] || [ -n "$(ls -A /run/netns 2>/dev/null)" ] || umount /run/netns 2>/dev/null
cgroups() { find /sys/fs/cgroup/{*/,}"$NETNS"-[0-9]* -depth -type d "$@" 2>/dev/null; }
for ((n = 0; n < 300; n++)); do # a cgroup is busy until its killed processes have exited
  cgroups -exec rmdir {} +
  [ -z "$(cgroups)" ] && break
  end KILL $(contained)
  sleep .1
done
[ ! -f "$STATE/run/max_user_instances" ] || cat "$STATE/run/max_user_instances" >/proc/sys/fs/inotify/max_user_instances
# These files are outside the state, because their folders cannot be configured.
find /var/log/containers -lname "$STATE/*" -delete 2>/dev/null
for run in "$STATE"/run/node-*; do forget_tasks "$run"; done
rm -rf "$STATE" "$POSTGRES"
left=$(cgroups; ls -d "$STATE" "/run/netns/$NETNS" "/sys/class/net/$LINK" 2>/dev/null)
[ -z "$left" ] || { printf 'These could not be removed. End what uses them, and try again as root:\n%s\n' "$left" >&2 && exit 1; }
