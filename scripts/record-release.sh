#!/usr/bin/env bash
# Records the public interfaces of the last release (or of the commit given) below
# cmd/atoll/testdata/released, for TestReleasedInterfaces and TestReleasedGoAPI, and its
# stored data in e2e/testdata/released, for TestReleasedFiles. An archive that exists is kept.
# Run it after changing scripts/released-commit or what those tests describe.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=${1:-$(tail -n 1 scripts/released-commit)}
GO=${GO:-go}
source scripts/goflags.sh
out=$PWD/cmd/atoll/testdata/released/${commit:0:7}
src=$(mktemp -d)
trap 'rm -rf "$src"' EXIT
git archive "$commit" | tar -x -C "$src"

rm -f "$src"/cmd/atoll/*_test.go
mkdir -p "$out" "$src/cmd/atoll/testdata"
cp cmd/atoll/surface_test.go "$src/cmd/atoll/"
[ -d "$src/internal/client" ] || sed -Ei 's,/internal/(client|testing)/,/internal/,' "$src/cmd/atoll/surface_test.go" # Up to 0.3.0.
cp cmd/atoll/testdata/describe.py "$src/cmd/atoll/testdata/"
if ! grep -q '^func commandTree' "$src"/cmd/atoll/*.go; then
  # The first release builds its command tree inside run.
  {
    echo 'package main'
    echo 'import ("github.com/spf13/cobra"; "github.com/atollstore/atoll/internal/cli")'
    echo 'func commandTree(app *cli.App) *cobra.Command {'
    grep -E 'root := |root\.AddCommand' "$src/cmd/atoll/main.go"
    echo 'return root }'
  } >"$src/cmd/atoll/tree_test.go"
fi
(cd "$src" && $GO test -vet=off -count=1 -run TestReleasedInterfaces ./cmd/atoll -record "$out")
$GO test -vet=off -count=1 -run TestReleasedGoAPI ./cmd/atoll -record "$out" -record-from "$src"

if [ ! -e "e2e/testdata/released/${commit:0:7}.tar.zst" ]; then
  # The catalog keeps the paths of the disks, so they must not name anybody's home directory.
  TMPDIR=/tmp $GO test -vet=off -count=1 -timeout 30m -run "^TestReleasedFiles\$/^${commit:0:7}\$" ./e2e -record
fi
