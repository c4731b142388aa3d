#!/usr/bin/env bash
# Runs each fuzz target whose name matches FUZZ for FUZZ_TIME. Go saves an input that fails
# under the package's testdata/fuzz, where every later test run picks it up.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
ran=0 failed=0

# time_is_up reports whether a run failed only by its own time limit. Go 1.26 sometimes takes that for an error,
# because it compares the limit's error with that of a context which is canceled a moment later.
time_is_up() {
  [ "$(sed -n '/^--- FAIL/,/^FAIL/p' <<<"$1" | sed 1d)" = $'    context deadline exceeded\nFAIL' ]
}

while IFS=: read -r file target; do
  [[ $target =~ ${FUZZ:-.} ]] || continue
  ran=$((ran + 1))
  echo "fuzz: $target in ${file%/*}"
  # By default, Go shrinks each new input for up to a minute, and searches for none meanwhile.
  if ! out=$($go test -vet=off -run '^$' -fuzz "^$target\$" -fuzztime "${FUZZ_TIME:-20s}" -fuzzminimizetime 50x "${file%/*}" </dev/null); then
    if time_is_up "$out"; then out=$(grep '^fuzz: elapsed' <<<"$out"); else failed=1; fi
  fi
  tail -n 20 <<<"$out"
done < <(grep -rPo --include='*_test.go' '^func \KFuzz\w+' . | sort)
[ $ran -gt 0 ] || { echo "fuzz: no target matches FUZZ=${FUZZ:-}" >&2; exit 1; }
exit $failed
