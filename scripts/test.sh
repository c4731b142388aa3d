#!/usr/bin/env bash
# Runs the tests of a tier (see internal/testing/tiertest): "short", "standard" (the default, with the short
# ones), "extended" (those alone), "long" (all, at full size), or "race" (the short ones under the
# race detector). Further arguments select packages. TEST_EVENTS names a file that gets the output
# of "go test -json". TEST_CLUSTERS is how many tests may run servers at a time, in all packages.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
tier=${1:-standard}
packages=("${@:2}")
export CGO_ENABLED=${CGO_ENABLED:-0}
# Clients in tests must not find a cluster of whoever runs them.
unset ATOLL_SERVER ATOLL_RUNTIME_DIR ATOLL_TOKEN ATOLL_TOKEN_FILE ATOLL_USER ATOLL_PASSWORD ATOLL_PASSWORD_FILE ATOLL_CA_FILE
# The tests write a few GiB, and storage nodes refuse new data on a disk that is
# nearly full. Sockets want short paths.
for dir in "${TMPDIR:-/tmp}" /tmp /var/tmp /dev/shm; do
  if [ -w "$dir" ] && [ ${#dir} -le 30 ] && df -Pk "$dir" | awk 'NR == 2 { exit !($4 > 10 * 2^20 && $5 + 0 < 88) }'; then
    export TMPDIR=$dir
    break
  fi
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" # Some tests run the program as a plain user.
$go build -o "$work/runtests" ./scripts/runtests
export ATOLL_CLUSTER_SLOTS=$work
for slot in $(seq "${TEST_CLUSTERS:-5}"); do touch "$work/slot.$slot"; done

# run is "go test". Its first argument has the flags that a repetition needs too; it adds them and the
# variables to each event, for the report. Compilers and linkers yield to running tests. Vetting is
# left to "make lint".
run() {
  local flags name command=
  read -ra flags <<<"$1"
  for name in ATOLL_SEED ATOLL_TIER ATOLL_LONG ATOLL_ENCRYPTED CGO_ENABLED; do
    command+=${!name:+$name=${!name} }
  done
  command+="go test -toolexec \$PWD/scripts/toolexec.sh -count=1 $1"
  $go test -json -vet=off -toolexec "nice env GOGC=400 bash '$PWD/scripts/toolexec.sh'" "${flags[@]}" "${@:2}" </dev/null |
    stdbuf -oL sed "s|^{|{\"Command\":\"$command\",|" || touch "$work/failed"
}

# short runs what is quick. Flags are passed on.
short() {
  if [ ${#packages[@]} -eq 0 ]; then
    mapfile -t packages < <($go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | grep -Ev '/(e2e|internal/testing/sim)(/|$)')
    packages=(./internal/server "${packages[@]}")
  fi
  run "-short -timeout 15m${*:+ $*}" -p 3 "${packages[@]}"
}

# all takes a timeout, and how many packages run at a time. Tests of servers wait half of their time,
# for leases and restarts, so more run than there are cores. The longest come first, so that none is
# left to run alone.
all() {
  [ ${#packages[@]} -gt 0 ] || packages=(./e2e/... ./internal/server ./...)
  run "-timeout $1" -p "$2" -parallel 4 "${packages[@]}"
}

# in_lanes reads lines of a package and its tests, and runs the given number of lines at a time. It uses no
# cached result, since "go test" does not see that the program under test has changed.
in_lanes() {
  local package tests priority
  while read -r package tests; do
    while [ "$(jobs -pr | wc -l)" -ge "$1" ]; do wait -n || true; done
    # An emulated guest with a small share of a core spends it on its timers, and takes ten times as long.
    if [ "$package" = ./e2e/guest ] && [ "$EUID" -eq 0 ]; then priority=-10; else priority=0; fi
    go="nice -n $priority $go" run '-timeout 1h' -count=1 -parallel 4 -run "^(${tests// /|})\$" "$package" &
  done
  wait
}

# extended runs the other packages beside e2e, which takes longest; the guests come first, while e2e runs
# its serial tests. The tests with hosts in namespaces then have the machine to themselves.
extended() {
  local first='^./e2e(/guest)?$' alone='^./e2e/(chaos|rig)$' list=$work/extended
  "$work/runtests" extended | awk -v only=" ${packages[*]} " 'only == "  " || index(only, " " $1 " ")' >"$list"
  if grep -q '^./e2e' "$list"; then # These tests would each link the program.
    $go build -ldflags=-w -o "$work/atoll" ./cmd/atoll
    export ATOLL_BINARY=${ATOLL_BINARY:-$work/atoll} CHAOS_PROGRAM=${CHAOS_PROGRAM:-$work/atoll}
  fi
  {
    awk -v first="$first" '$1 ~ first' "$list"
    awk -v first="$first" -v alone="$alone" '$1 !~ first && $1 !~ alone' "$list" | sort -r
  } | in_lanes 3
  awk -v alone="$alone" '$1 ~ alone' "$list" | in_lanes 1
}

{
  case $tier in
  short) short ;;
  race) CGO_ENABLED=1 short -race ;;
  standard | all) ATOLL_TIER=standard all 40m 3 ;;
  extended) ATOLL_TIER=extended extended ;;
  long) ATOLL_LONG=1 all 3h 2 ;;
  *)
    echo "usage: $0 [short|standard|extended|long|race] [PACKAGE...]" >&2
    exit 2
    ;;
  esac
} | tee -a "${TEST_EVENTS:-/dev/null}" | "$work/runtests" report
[ ! -e "$work/failed" ]
