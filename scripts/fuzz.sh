#!/usr/bin/env bash
# Runs each fuzz target whose name matches FUZZ for FUZZ_TIME. Go saves an input that fails
# under the package's testdata/fuzz, where every later test run picks it up.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
ran=0 failed=0

while IFS=: read -r file target; do
  [[ $target =~ ${FUZZ:-.} ]] || continue
  ran=$((ran + 1))
  echo "fuzz: $target in ${file%/*}"
  # By default, Go shrinks each new input for up to a minute, and searches for none meanwhile.
  out=$($go test -vet=off -run '^$' -fuzz "^$target\$" -fuzztime "${FUZZ_TIME:-20s}" -fuzzminimizetime 50x "${file%/*}" </dev/null) || failed=1
  tail -n 20 <<<"$out"
done < <(grep -rPo --include='*_test.go' '^func \KFuzz\w+' . | sort)
[ $ran -gt 0 ] || { echo "fuzz: no target matches FUZZ=${FUZZ:-}" >&2; exit 1; }
exit $failed
