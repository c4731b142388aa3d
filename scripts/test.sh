#!/usr/bin/env bash
# Runs the tests: "all" (the default), "long" (all, at full size), "short", or "race" (the
# short ones under the race detector).
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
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

# short runs what is quick. Flags are passed on. Vetting is left to "make lint".
short() {
  local slow packages
  slow=$(grep -v '^#' scripts/slow-tests.txt | paste -sd '|')
  mapfile -t packages < <($go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | grep -Ev '/(e2e|internal/sim)(/|$)')
  packages=(./internal/server "${packages[@]}")
  [ -z "${RACE:-}" ] || read -ra packages <<<"$RACE"
  $go test -vet=off -short -p 3 -timeout 15m -skip "^($slow)\$" "$@" "${packages[@]}"
}

# Tests that only "make test-long" runs. Together they take many minutes on two cores.
long='TestCluster|TestDiffChain|TestDemoFaults|TestDemoCorrupt|TestSwappedAddresses|TestGuestBlockdev|TestHistoryFound'
long+='|TestThreeControllers|TestLostShardsAreRebuilt|TestDemoAllFull|TestBrokenConnections|TestMountsFollowFileSystem|TestFenceOutlivesRestart'
long+='|TestGuestPowerCut|TestGuestDetectsLies|TestControllersComeAndGo|TestMountOutlivesPrimary'
long+='|TestPeers|TestFieldExpiryAcrossReleases|TestKillDuringSwap|TestSwapBesideRelease|TestMirror'
long+='|TestEncryptedDisksTellNothing|TestEncryptionLifeCycle|TestMirrorEncryption'
long+='|TestDamageToEveryObject|TestRemoteDrill|TestCallsSurviveBeingCutShort|TestFileDiff|TestCSIOutages|TestPauseWithoutAnswer'
long+='|TestDeletedParentKeepsWhatClonesNeed|TestUnusedCodesAreForgotten|TestVersionsElsewhere'
long+='|TestNoSpaceAfterOpening|TestHistoryCoded|TestRBDOptions|TestMountsAfterTakeover|TestBugsOfOthersAfterTakeover'

# all runs every package. Flags are passed on.
all() {
  # Tests of the real binary wait half of their time, for leases and restarts: so
  # more of them at a time than there are cores. The longest come first, so that
  # none is left to run alone.
  $go test -vet=off -p 2 -parallel 4 "$@" ./e2e/... ./internal/sim ./internal/server ./...
  # The same simulation with known protocol bugs switched on must find each.
  $go test -vet=off -timeout 30m -tags atollbugs -run 'TestKnownBugs' ./internal/sim
}

case ${1:-all} in
all) all -timeout 40m -skip "^($long)\$" ;;
long) ATOLL_LONG=1 all -timeout 3h ;;
short) short ;;
race) CGO_ENABLED=1 short -race ;;
*)
  echo "usage: $0 [all|long|short|race]" >&2
  exit 2
  ;;
esac
