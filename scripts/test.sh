#!/usr/bin/env bash
# Runs a suite of tests: [-run REGEXP] [-list] [-record] SUITE [PACKAGE...]. "go doc ./scripts/runtests" lists the suites.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/goflags.sh
PATH=$PATH:${XDG_CACHE_HOME:-$HOME/.cache}/atoll/tools/debian/bin # scripts/clients.sh fills it.
${GO:-go} build -o bin/tests/runtests ./scripts/runtests
exec bin/tests/runtests "$@"
