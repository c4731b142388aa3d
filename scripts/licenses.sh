#!/usr/bin/env bash
# Prints the licences and notices of Go and of the modules in the binary, which
# must accompany every copy of it.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
{
  echo "Go $($go env GOVERSION) $($go env GOROOT)"
  $go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/atoll | LC_ALL=C sort -u
} | while read -r module version dir; do
  find "$dir/" -maxdepth 1 -type f -iregex '.*/\(licen[cs]e\|copying\|notice\|patents\)[^/]*' ! -name '*.go' | LC_ALL=C sort |
    while read -r file; do
      printf '==== %s %s: %s\n\n' "$module" "$version" "${file##*/}"
      cat "$file"
      echo
    done
done
