#!/usr/bin/env bash
# Runs a tool for "go test -toolexec". It links the tests of packages that call virtualtest.Run with
# a runtime on which they run in virtual time. If that cannot be had, they run in real time,
# except in CI, where the link fails.
set -uo pipefail
[[ $1 == */link && ${TOOLEXEC_IMPORTPATH:-} == *.test ]] || exec "$@"

root=$(dirname "$0")/.. module=github.com/atollstore/atoll tested=${TOOLEXEC_IMPORTPATH%.test}
grep -qs 'virtualtest\.Run(' "$root/${tested#"$module"}"/*_test.go || exec "$@"

imports='' race=() previous=''
for arg; do
  if [ "$previous" = -importcfg ]; then imports=$arg; fi
  if [ "$arg" = -race ]; then race=(-race); fi
  previous=$arg
done

link_patched() {
  local archive
  archive=$(cd "$root" && go run ./scripts/runtests runtime "${race[@]}") || return
  { cat "$imports" && echo "packagefile runtime=$archive"; } >"$imports.patched" || return
  # Later lines and later flags override earlier ones. The last argument is the main package.
  "${@:1:$#-1}" -importcfg "$imports.patched" -X "$module/internal/server/virtualtest.runtimePatched=yes" "${@: -1}"
}

link_patched "$@" && exit
echo "$0: the patched runtime does not fit this toolchain, so tests cannot run in virtual time" >&2
[ -z "${CI:-}" ] || exit 1
exec "$@"
