#!/usr/bin/env bash
# Runs test suites of others on a mounted file system, as root. ATOLL_SUITES names a folder
# with what is there of pjdfstest/, xfstests/ and ltp/, built (the last installed) as their
# authors say. Of xfstests the quick group runs but for scripts/xfstests.txt; TESTS="generic/001 …"
# names others. Of LTP all runs that is there of the groups about files but for scripts/ltp.txt.
# PostgreSQL is killed while it writes, and the server below it. Last a program is built by Go
# on the mount, with its sources, cache and all. ONLY="fsx postgres" names some of these.
# What is not there is reported, and a failure if ONLY names it.
set -euo pipefail
suites=${ATOLL_SUITES:?names no folder with the suites; see the head of scripts/suites.sh}
suites=$(cd "$suites" && pwd)
source=$(cd "$(dirname "$0")/.." && pwd)
atoll=$source/bin/atoll
dir=$(mktemp -d)
chmod 755 "$dir" # some suites work as other users
export ATOLL_RUNTIME_DIR=$dir/run ATOLL_SERVER=unix:$dir/data/api.sock
mkdir -m 700 "$dir/run"
mkdir "$dir/mount" "$dir/test" "$dir/scratch" "$dir/bin"
serve() {
  "$atoll" server --data "$dir/data" --listen 127.0.0.1:"${PORT:-7990}" --nbd none 2>>"$dir/log" &
  echo $! >"$dir/pid"
  for _ in $(seq 100); do "$atoll" status >/dev/null 2>&1 && break; sleep 0.3; done
}
helpers=(/sbin/mount.fuse.atoll /sbin/mount.fuseblk.atoll) # which mount(8) wants there
end() {
  for m in mount test scratch; do "$atoll" umount --force "$dir/$m" 2>/dev/null || true; done
  for helper in "${helpers[@]}"; do [ "$(readlink "$helper")" != "$atoll" ] || rm "$helper"; done
  local server
  server=$(cat "$dir/pid")
  kill "$server" || true
  while kill -0 "$server" 2>/dev/null; do sleep 0.1; done
  rm -rf "$dir"
}
trap end EXIT
serve
"$atoll" fs create suites
"$atoll" mount suites "$dir/mount" --flags suid,dev
failed=0
suite() { # name, command
  local began=$SECONDS result=ok
  [[ " ${ONLY:-$1} " == *" $1 "* ]] || return 0
  mkdir "$dir/mount/$1"
  (cd "$dir/mount/$1" && shift && "$@") >"$dir/out" 2>&1 || { result=FAILED; failed=1; tail -40 "$dir/out"; }
  [ -z "${KEEP:-}" ] || cp "$dir/out" "$KEEP/$1"
  printf '%-12s %-7s %4d s\n' "$1" "$result" $((SECONDS - began))
}

xfstests() {
  "$atoll" fs create suites-test
  "$atoll" fs create suites-scratch
  for helper in "${helpers[@]}"; do [ -e "$helper" ] || ln -s "$atoll" "$helper"; done
  # It wants the type to be fuse, without what follows.
  printf '#!/bin/sh\n/bin/df "$@" | sed -E "s/fuse(blk)?\\.atoll /fuse       /"\n' >"$dir/bin/df"
  chmod +x "$dir/bin/df"
  cat >"$dir/config" <<END
export FSTYP=fuse FUSE_SUBTYP=.atoll TEST_DEV=suites-test TEST_DIR=$dir/test SCRATCH_DEV=suites-scratch SCRATCH_MNT=$dir/scratch
export MOUNT_OPTIONS="-o allow_suid,allow_dev" TEST_FS_MOUNT_OPTS="-o allow_suid,allow_dev"
END
  cd "$suites/xfstests"
  PATH=$dir/bin:$PATH HOST_OPTIONS=$dir/config RESULT_BASE=$dir/results \
    ./check -E "$source/scripts/xfstests.txt" ${TESTS:--g quick}
}

ltp() { # each test has a directory of its own on the mount; 32 means that it cannot run here
  local name command code bad=0 files=(syscalls fs_perms_simple fcntl-locktests dio)
  export LTPROOT=$suites/ltp TMPDIR=$PWD LTP_SINGLE_FS_TYPE=tmpfs LTP_TIMEOUT_MUL=5 PATH=$suites/ltp/testcases/bin:$PATH
  chmod 1777 .
  while read -r name command; do
    [ -x "$suites/ltp/testcases/bin/${command%% *}" ] || continue
    grep -q "^$name " "$source/scripts/ltp.txt" && continue
    timeout -k 9 300 bash -c "$command" >"$dir/one" 2>&1 </dev/null && continue
    code=$?
    [ $code = 32 ] || { bad=1; tail -20 "$dir/one"; echo "$name ended with $code"; }
  done < <(cd "$suites/ltp/runtest" && grep -hv '^#' "${files[@]}")
  return $bad
}

postgres() { # whatever is killed, what it acknowledged is there, and the sums are right
  local bin data=$PWD/data at=$dir/postgres round leader right
  bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -1)
  as() { (cd "$at" && runuser -u postgres -- env PATH="$bin:$PATH" PGHOST="$at" PGDATABASE=postgres "$@"); }
  start() { as pg_ctl -w -t 120 -D "$data" -l "$at/log" -o "-k $at -c listen_addresses= -c shared_buffers=16MB" start; }
  install -d -o postgres "$data" "$at"
  cd "$dir" # the mount ends with its server
  as initdb -A trust -D "$data" && start && as pgbench -iq -s 5 || return 1
  for round in $(seq "${ROUNDS:-6}"); do
    as pgbench -n -c 4 -T 60 -l & # it notes what was acknowledged
    sleep $((RANDOM % 4 + 2))
    leader=$(head -1 "$data/postmaster.pid")
    if [ $((round % 2)) = 0 ]; then
      kill -9 "$(cat "$dir/pid")"
      sleep 1
    fi
    # shellcheck disable=SC2046 # they are several
    kill -9 "$leader" $(pgrep -P "$leader")
    wait $!
    while kill -0 "$leader" 2>/dev/null; do sleep 0.1; done
    if [ $((round % 2)) = 0 ]; then
      serve
      until "$atoll" mount | grep -q " on $dir/mount (mounted)"; do sleep 0.3; done
    fi
    rm -f "$data/postmaster.pid"
    start || { tail "$at/log"; return 1; }
    right=$(as psql -Atc "select count(*) >= $(cat "$at"/pgbench_log.* | wc -l) and sum(delta) = (select sum(abalance) from pgbench_accounts)
      and sum(delta) = (select sum(bbalance) from pgbench_branches) and sum(delta) = (select sum(tbalance) from pgbench_tellers) from pgbench_history")
    echo "round $round: $(cat "$at"/pgbench_log.* | wc -l) acknowledged, right: $right"
    [ "$right" = t ] || return 1
  done
  as pg_ctl -D "$data" stop
}

gobuild() { # a program of this repository
  export GOCACHE=$PWD/cache GOTMPDIR=$PWD/tmp GOFLAGS=-trimpath
  mkdir cache tmp source
  git -C "$source" archive HEAD | tar -x -C source
  cd source
  go build -p 2 -o ../atoll ./cmd/atoll
  ../atoll --version
  go build -p 2 -o ../again ./cmd/atoll # from the cache
  cmp ../atoll ../again
}

absent=()
optional() { # what it needs, name, command
  if [ -x "$1" ]; then
    suite "${@:2}"
  elif [[ " ${ONLY:-$2} " == *" $2 "* ]]; then
    printf '%-12s %-7s no %s\n' "$2" ABSENT "$1"
    absent+=("$2")
    [ -z "${ONLY:-}" ] || failed=1
  fi
}
optional "$suites/pjdfstest/pjdfstest" pjdfstest prove -j4 -r "$suites/pjdfstest/tests"
optional "$suites/xfstests/ltp/fsx" fsx "$suites/xfstests/ltp/fsx" -N "${OPS:-100000}" -q -S 0 file
optional "$suites/xfstests/ltp/fsstress" fsstress "$suites/xfstests/ltp/fsstress" -d . -n "${OPS:-100000}" -p 4
optional "$suites/xfstests/src/fill" xfstests xfstests
optional "$suites/ltp/testcases/bin/open01" ltp ltp
optional /usr/lib/postgresql postgres postgres
suite gobuild gobuild
"$atoll" check suites
[ ${#absent[@]} = 0 ] || echo "not there, and so not run: ${absent[*]}"
exit $failed
