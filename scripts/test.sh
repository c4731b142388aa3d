#!/usr/bin/env bash
# Runs every test. Used by "make test" and so by continuous integration.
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
# Tests of the real binary wait half of their time, for leases and restarts: so
# more of them at a time than there are cores. The longest come first, so that
# none is left to run alone. Vetting is left to "make lint".
$go test -vet=off -p 2 -parallel 4 -timeout 40m ./e2e/... ./internal/sim ./internal/server ./...
# The same simulation with known protocol bugs switched on must find each.
$go test -vet=off -timeout 30m -tags atollbugs -run 'TestKnownBugs' ./internal/sim
