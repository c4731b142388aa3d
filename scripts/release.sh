#!/usr/bin/env bash
# Prints the path of the last release's program, for the tests of compatibility.
# It is built from this repository's history once, into the user's cache.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$(cat scripts/released-commit)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/atoll/$commit
mkdir -p "$cache"
exec 9<"$cache"
flock -w 1800 9 # Another caller may be building it.
if [ ! -x "$cache/atoll" ]; then
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "commit $commit is not in this checkout's history; get it with: git fetch --unshallow" >&2
    exit 3
  fi
  src=$cache/src
  mkdir -p "$src"
  trap 'rm -rf "$src"' EXIT
  git archive "$commit" | tar -x -C "$src"
  # With the flags of the other builds, Go compiles only the packages that differ from this tree's.
  (cd "$src" && GOGC=400 CGO_ENABLED=0 ${GO:-go} build -trimpath -buildvcs=false -ldflags=-w -o atoll ./cmd/atoll) >&2
  mv "$src/atoll" "$cache/atoll"
fi
echo "$cache/atoll"
