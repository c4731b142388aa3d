#!/usr/bin/env bash
# Combines archives of image.sh, one for each architecture, into an archive of
# one image for all of them. It has the name of the first.
#
# usage: image-index.sh ARCHIVE IMAGE...
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 ARCHIVE IMAGE..." >&2; exit 2; }
archive=$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

# The index that image.sh writes has one line for the manifest, and one for its name.
manifests=()
for image; do
  tar -x -C "$work" -f "$image" oci-layout blobs
  manifests+=("{$(tar -x -O -f "$image" index.json | sed -n '/"platform"/s/,$//p')}")
done
names=$(tar -x -O -f "$1" index.json | grep '"annotations"')

kind='"mediaType": "application/vnd.oci.image.index.v1+json"'
index=$(IFS=,; echo "{\"schemaVersion\": 2, $kind, \"manifests\": [${manifests[*]}]}")
sum=$(printf %s "$index" | sha256sum | cut -d ' ' -f 1)
printf %s "$index" >"$work/blobs/sha256/$sum"
echo "{\"schemaVersion\": 2, $kind, \"manifests\": [{$kind, \"digest\": \"sha256:$sum\", \"size\": ${#index}, $names}]}" >"$work/index.json"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@${SOURCE_DATE_EPOCH:-0}" -c oci-layout index.json blobs >"$archive"
