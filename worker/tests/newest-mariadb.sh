#!/bin/sh
# Unpacks the MariaDB of Debian 13 into the folder $1, from this machine's Debian mirror.
# The tests use it with RIVVEN_MARIADB=$1/usr. It brings its own C library, because Debian 12's is too old.
set -eu
mkdir -p "$1"
cd "$1"
[ ! -e .unpacked ] || exit 0
mkdir -p apt/lists/partial
apt-get update -qq
# shellcheck disable=SC2016 # apt fills in the field.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >apt/sources.list
trixie() {
    apt-get -qq -o Dir::Etc::SourceList="$PWD/apt/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$PWD/apt/lists" -o Dir::Cache="$PWD/apt" "$@"
}
trixie update
trixie download mariadb-server-core libaio1t64 libc6 libcap2 libcrypt1 libgcc-s1 libnuma1 libpcre2-8-0 \
    libssl3t64 libstdc++6 libsystemd0 liburing2 libzstd1 zlib1g
for file in *.deb; do dpkg-deb --extract "$file" .; done
rm -r apt ./*.deb
touch .unpacked
