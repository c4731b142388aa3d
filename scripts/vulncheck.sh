#!/usr/bin/env bash
# Looks for known vulnerabilities that the code can reach. Without a database it says so, and passes.
set -euo pipefail
cd "$(dirname "$0")/.."
database=${GOVULNDB:-https://vuln.go.dev}
if ! curl --silent --show-error --fail --max-time 20 --output /dev/null "$database/index/db.json"; then
  echo "vulncheck: left out, because the database $database does not answer; GOVULNDB names another one"
  exit 0
fi
# Like nfpm, this tool stays out of go.mod.
${GO:-go} run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -db "$database" ./...
