#!/usr/bin/env bash
# Adds a node to a cluster: a containerd and a kubelet of its own, with every image that the first node has.
# After `power-off.sh`, it boots the node again. Nothing happens if the node runs.
# Usage: node.sh NUMBER
. "$(dirname "$0")/lib.sh"
number=$1
node=node-$number
run=$STATE/run/$node home=$STATE/$node
# All nodes have one address: the ports tell the kubelets apart.
port=$((10250 + 10 * (number - 1)))
# The pods of a node are in a group of its own: a kubelet removes those that it does not know.
group=$NETNS-$number
[ ! -e "$STATE/run/kubelet-$number.pid" ] || exit 0
# After a short power cut, the node is still Ready from before.
booted=$(date -u +%FT%TZ)
node_ready() {
  local ready
  ready=$(admin get node "$node" -o jsonpath='{range .status.conditions[?(@.type=="Ready")]}{.status} {.lastHeartbeatTime}{end}')
  [[ $ready == True* && ! ${ready#* } < $booted ]]
}
images_of() { ctr -a "$STATE/run/$1/containerd.sock" -n k8s.io images ls | awk 'NR > 1 && !/^sha256:/ {print $1, $3}' | sort; }
mkdir -p "$home/kubelet" "$run"
(
  cd "$STATE/pki"
  certificate "$node" "/O=system:nodes/CN=system:node:$node" "DNS:$node,IP:$NODE_IP"
  kubeconfig "$node" "$home/kubelet.conf" "$(api_address "$number")"
)
cat >"$home/containerd.toml" <<Y
version = 2
root = "$home/containerd"
state = "$run/containerd"
[grpc]
  address = "$run/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
  path = "$home/opt"
[plugins."io.containerd.nri.v1.nri"]
  disable = true
[plugins."io.containerd.grpc.v1.cri"]
  # Otherwise the pods' network namespaces and an AppArmor profile could outlive the cluster.
  netns_mounts_under_state_dir = true
  disable_apparmor = true
  sandbox_image = "localhost/pause:1"
  # Without CAP_SYS_RESOURCE runc cannot lower the OOM score, and every sandbox would fail.
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "$RUNTIME/usr/lib/cni"
    conf_dir = "$STATE/cni"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    base_runtime_spec = "$home/container.json"
    options = { Root = "$run/runc" }
Y
# Containers get a soft limit of 1,024 open files, as they do with containerd 2. They would otherwise inherit the one that
# containerd has raised for itself.
ctr oci spec | sed "s/\"hard\": 1024/\"hard\": $(ulimit -Hn)/" >"$home/container.json"
# A proxy that does not exist: a pull fails without asking a registry outside the machine.
start "containerd-$number" env -u no_proxy -u NO_PROXY HTTPS_PROXY=http://127.0.0.1:1 HTTP_PROXY=http://127.0.0.1:1 containerd -c "$home/containerd.toml"
await "containerd" test -S "$run/containerd.sock"
if [ "$number" = 1 ]; then
  # catatonit is a static init; `catatonit -P` is what a pause container is.
  CMD=-P "$here/image.sh" localhost/pause:1 /catatonit 65535 "$RUNTIME/usr/bin/catatonit=/catatonit"
fi
mapfile -t images < <(comm -23 <(images_of node-1) <(images_of "$node") | cut -d ' ' -f 1)
if ((${#images[@]})); then
  ctr -a "$STATE/run/node-1/containerd.sock" -n k8s.io images export "$home/images.tar" "${images[@]}"
  ctr -a "$run/containerd.sock" -n k8s.io images import "$home/images.tar" >/dev/null
  rm "$home/images.tar"
fi
: >"$home/resolv.conf"
cat >"$home/kubelet.yaml" <<Y
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
port: $port
healthzPort: $((port - 2))
failSwapOn: false
failCgroupV1: false
cgroupDriver: cgroupfs
cgroupRoot: /$group
clusterDNS: [$NODE_IP]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix://$run/containerd.sock
authentication: {anonymous: {enabled: false}, x509: {clientCAFile: $STATE/pki/ca.crt}, webhook: {enabled: true}}
authorization: {mode: Webhook}
tlsCertFile: $STATE/pki/$node.crt
tlsPrivateKeyFile: $STATE/pki/$node.key
resolvConf: $home/resolv.conf
evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%, nodefs.inodesFree: 1%}
imageGCHighThresholdPercent: 100
maxPods: 250
volumePluginDir: $home/plugins
# How full volumes are. By default every minute, and tests wait for it.
volumeStatsAggPeriod: 10s
# Of its own: a kubelet removes the logs of pods it does not know, and another cluster's pods are such.
podLogsDir: $home/pod-logs
Y
create_cgroup "$group"
# When it starts, a kubelet changes these settings of the whole machine: it would reboot after a kernel oops, and overcommit the
# memory of a database. The lock keeps a second node from saving the first one's changes as the original values.
exec 9<"$BIN" && flock 9
settings=$(cd /proc/sys && grep -s . vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}} || true)
restore_settings() { while IFS=: read -r name value; do echo "$value" >"/proc/sys/$name"; done <<<"$settings"; }
trap restore_settings EXIT
start "kubelet-$number" "$RIVVEN_KUBERNETES/kubelet" --config="$home/kubelet.yaml" --kubeconfig="$home/kubelet.conf" --root-dir="$home/kubelet" \
  --cert-dir="$home/certs" --hostname-override="$node" --node-ip="$NODE_IP" --node-labels="topology.kubernetes.io/zone=zone-$number" 9<&-
await "a Ready node" node_ready
