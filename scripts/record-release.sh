#!/usr/bin/env bash
# Records the release in scripts/released-commit: its public interfaces in cmd/atoll/testdata/released, where they
# replace those of the release before, and its stored data in e2e/testdata/released. An archive that exists is kept.
# Run it as root, after changing that file or what the tests of the interfaces describe.
set -euo pipefail
cd "$(dirname "$0")/.."
[ "$(id -u)" = 0 ] || { echo "record-release: the archive of three servers needs root" >&2; exit 1; }
commit=$(cat scripts/released-commit)
GO=${GO:-go}
source scripts/goflags.sh
out=$PWD/cmd/atoll/testdata/released/${commit:0:7}
src=$(mktemp -d)
trap 'rm -rf "$src"' EXIT
git archive "$commit" | tar -x -C "$src"

rm -rf "$src"/cmd/atoll/*_test.go cmd/atoll/testdata/released
mkdir -p "$out"
cp cmd/atoll/surface_test.go "$src/cmd/atoll/"
cp cmd/atoll/testdata/describe.py "$src/cmd/atoll/testdata/"
(cd "$src" && $GO test -vet=off -count=1 -run TestReleasedInterfaces ./cmd/atoll -record "$out")
$GO test -vet=off -count=1 -run TestReleasedGoAPI ./cmd/atoll -record "$out" -record-from "$src"

# The catalog keeps the paths of the disks, so they must not name anybody's home directory.
program=$(bash scripts/release.sh)
ATOLL_RECORD=$program TMPDIR=/tmp $GO test -vet=off -count=1 -timeout 30m -run "^TestReleased(Files|Clusters)\$/^${commit:0:7}\$" ./e2e
