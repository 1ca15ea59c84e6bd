#!/usr/bin/env bash
# Builds a from-scratch image and loads it into each node of the cluster.
# Usage: [CMD=argument] image.sh NAME:TAG ENTRYPOINT USER FILE_OR_FOLDER=/destination ...
. "$(dirname "$0")/lib.sh"
name=$1 entrypoint=$2 user=$3
shift 3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for file in "$@"; do
  from=${file%%=*} to=$work/root${file#*=}
  if [ -d "$from" ]; then
    install -d "$to"
    cp -rT "$from" "$to"
  else
    install -D "$from" "$to"
  fi
done
# The programs of an unoptimized build are linked with this machine's C library.
for library in $(for file in "$@"; do ldd "${file%%=*}" 2>/dev/null || true; done | grep -o '/[^ ]*' | sort -u); do
  install -D "$library" "$work/root$library"
done
cd "$work"
mkdir -p image/blobs/sha256

# Stores its input as a blob, and prints the fields of the blob's descriptor.
blob() { # media type
  local digest
  digest=$(tee blob | openssl sha256 -r | cut -d " " -f 1)
  echo "\"mediaType\": \"application/vnd.oci.image.$1\", \"digest\": \"sha256:$digest\", \"size\": $(stat -c %s blob)"
  mv blob "image/blobs/sha256/$digest"
}

# The layer is not compressed, because that would take most of the time. containerd compresses the layers of a Docker
# archive itself, so this is an OCI archive.
layer=$(tar -C root --sort=name --mtime=@0 -c . | blob layer.v1.tar)
config=$(blob config.v1+json <<J
{"architecture": "amd64", "os": "linux",
 "config": {"Entrypoint": ["$entrypoint"], "Cmd": [$(test -z "${CMD:-}" || echo "\"$CMD\"")], "User": "$user"},
 "rootfs": {"type": "layers", "diff_ids": ["$(grep -o 'sha256:[0-9a-f]*' <<<"$layer")"]}}
J
)
manifest=$(blob manifest.v1+json <<<"{\"schemaVersion\": 2, \"config\": {$config}, \"layers\": [{$layer}]}")
cat >image/index.json <<J
{"schemaVersion": 2, "manifests": [{$manifest, "annotations": {"io.containerd.image.name": "$name"}}]}
J
echo '{"imageLayoutVersion": "1.0.0"}' >image/oci-layout
tar -C image -cf image.tar .
"$here/import.sh" image.tar
