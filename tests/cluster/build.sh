#!/usr/bin/env bash
# Builds programs of one Kubernetes release from its Go module, which pins all dependencies.
# Usage: build.sh VERSION FOLDER PROGRAM …
set -euo pipefail
version=$1 folder=$2
shift 2
minor=$(cut -d. -f2 <<<"$version")
mkdir -p "$folder/module" && cd "$folder/module"
echo "module rivven.io/local/kubernetes" >go.mod
go mod download "k8s.io/kubernetes@v$version"
source=$(go env GOMODCACHE)/k8s.io/kubernetes@v$version
{
  echo "module rivven.io/local/kubernetes"
  grep '^go ' "$source/go.mod"
  echo "require k8s.io/kubernetes v$version"
  # The release refers to its libraries by folder. They are published as v0.MINOR.PATCH.
  sed -n "s|^\s*\(k8s.io/\S*\) => ./staging/.*|replace \1 => \1 v0.${version#1.}|p" "$source/go.mod"
} >go.mod
cat "$source/go.sum" >go.sum
base=k8s.io/component-base/version
CGO_ENABLED=0 GOGC=400 go build -v -mod=mod -buildvcs=false -gcflags="all=-dwarf=false -l" -o "$folder/" \
  -ldflags "-s -w -X $base.gitVersion=v$version -X $base.gitMajor=1 -X $base.gitMinor=$minor" "${@/#/k8s.io/kubernetes/cmd/}"
