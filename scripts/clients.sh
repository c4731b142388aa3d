#!/usr/bin/env bash
# Gets the small clients that "make test" uses. Root installs their Debian packages. Other users unpack them into
# their cache, where scripts/test.sh finds them. If a client cannot be had, the tests that need it say so.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A package_of=([redis-cli]=redis-tools [nbdcopy]=libnbd-bin [qemu-img]=qemu-utils [rclone]=rclone [curl]=curl [jq]=jq)
if ! command -v apt-get >/dev/null; then
  echo "this is not Debian: the tests use these programs if you install them: ${!package_of[*]}" >&2
  exit 0
fi
[ "$EUID" -ne 0 ] || exec bash scripts/packages.sh "${package_of[@]}" fuse3 e2fsprogs python3

dir=${XDG_CACHE_HOME:-$HOME/.cache}/atoll/tools/debian
missing=()
for program in "${!package_of[@]}"; do
  PATH=$PATH:$dir/bin command -v "$program" >/dev/null || missing+=("${package_of[$program]}")
done
[ ${#missing[@]} -gt 0 ] || exit 0
echo "unpacking into $dir: ${missing[*]}"
mkdir -p "$dir"/{bin,root,apt/{lists,archives}/partial}
trap 'rm -rf "$dir/apt"' EXIT
apt=(timeout 300 apt-get -qq -o Debug::NoLocking=true -o Dir::State::Lists="$dir/apt/lists" -o Dir::Cache="$dir/apt" -o Acquire::Retries=3)
"${apt[@]}" update || true # A system's hooks may fail for a plain user after the lists have arrived.
if ! "${apt[@]}" install --download-only --reinstall --yes --no-install-recommends "${missing[@]}"; then
  echo "cannot download ${missing[*]}; the tests that need them will say so" >&2
  exit 0
fi
for deb in "$dir"/apt/archives/*.deb; do dpkg-deb --extract "$deb" "$dir/root"; done
# Tests give their clients an empty environment, so each program gets a script that names its libraries.
libraries=$dir/root/usr/lib/$(uname -m)-linux-gnu:$dir/root/lib/$(uname -m)-linux-gnu
for program in "$dir"/root/usr/bin/*; do
  printf '#!/bin/bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$libraries" "$program" >"$dir/bin/${program##*/}"
  chmod +x "$dir/bin/${program##*/}"
done
