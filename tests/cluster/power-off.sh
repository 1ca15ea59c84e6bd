#!/usr/bin/env bash
# Cuts the power of a node: its processes end without closing their connections, and its volumes lose what was not synced.
# Kubernetes is not told. `node.sh` boots the node again.
# Usage: power-off.sh NUMBER
. "$(dirname "$0")/lib.sh"
number=$1
run=$STATE/run/node-$number home=$STATE/node-$number
# The kubelet, containerd, its shims and runc all name a file of their node.
servers() {
  local pid
  for pid in $(ip netns pids "$NETNS"); do
    ! grep -qsF -e "$home/" -e "$run/" "/proc/$pid/cmdline" || echo "$pid"
  done
}
processes() { servers && { contained /sys/fs/cgroup "$number" || true; }; }
signal() { processes | xargs -r kill "-$1" 2>/dev/null || true; }
all_killed() { signal KILL && [ -z "$(processes)" ]; }
mounts() { awk -v home="$home/" -v run="$run/" 'index($2, home) == 1 || index($2, run) == 1 {print $1, $2}' /proc/mounts; }
all_unmounted() { mounts | cut -d ' ' -f 2 | sort -r | xargs -r umount -l; [ -z "$(mounts)" ]; }

rm -f "$STATE"/run/{kubelet,containerd}-"$number".pid
# Stopped first, so that none of them sees its disk fail and tells a client.
signal STOP
declare -A volumes=()
for image in "$STATE"/volumes/*.img; do
  volume=${image%.img}
  device=$(findmnt -n -o SOURCE --mountpoint "$volume") || continue
  grep -q "^$device " <<<"$(mounts)" || continue
  xfs_io -x -c shutdown "$volume"
  volumes[$device]=$volume
done
for network in "$run"/containerd/io.containerd.grpc.v1.cri/netns/*; do
  nsenter --net="$network" ip link del eth0 2>/dev/null || true
done
await "the node's processes to end" all_killed
await "the node's mounts to go" all_unmounted
forget_tasks "$run"
rm -rf "$run"
for device in "${!volumes[@]}"; do
  umount -l "${volumes[$device]}"
  # A container that is starting on another node holds a copy of the mount. Until then, mounting gives the stopped file system.
  await "$device to be released" test ! -e "/sys/fs/xfs/${device##*/}"
  mount "$device" "${volumes[$device]}"
done
