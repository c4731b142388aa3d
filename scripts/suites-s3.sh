#!/usr/bin/env bash
# Runs test_s3.py of ceph/s3-tests against new servers on loopback: all cases unchanged against Atoll and MinIO, and
# those on expiry against Atoll with short days. The folder ATOLL_SUITES has the repository as s3-tests. Atoll must
# pass every case that scripts/s3-tests.txt does not list. Then come the applications of s3_applications.py, which need
# the programs s3fs and docker-registry.
#   PYTHON      a Python with the suite's requirements, pytest-timeout, django-storages and s3fs (default: python3)
#   MINIO       MinIO's program, or "none" (default: on PATH, or where "make packages" puts it)
#   S3_JOBS     how many cases run at a time on each server (default: 4)
#   S3_TIMEOUT  the seconds that a case may take (default: 120)
#   S3_PORT     the first of ten free ports (default: 27410)
#   S3_LOGS     a folder that keeps the output of pytest and the servers
# Arguments are patterns that select cases; "applications" selects those.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD python=${PYTHON:-python3} jobs=${S3_JOBS:-4} port=${S3_PORT:-27410} timeout=${S3_TIMEOUT:-120}
suite=${ATOLL_SUITES:?name the folder that has s3-tests}/s3-tests file=s3tests/functional/test_s3.py
minio=${MINIO:-$(command -v minio || echo "${XDG_CACHE_HOME:-$HOME/.cache}/atoll/tools/minio/bin/minio")}
"$python" -c 'import boto3, pytest, pytest_timeout, s3fs, storages' ||
  { echo "install $suite/requirements.txt, pytest-timeout, django-storages and s3fs, and name that Python in PYTHON" >&2; exit 1; }

# These cases wait for days of ten seconds.
expiring=('test_lifecycle*_expiration' 'test_lifecycle_expiration_tags[12]' 'test_lifecycle_expiration_size_*'
  'test_lifecycle_expiration_*noncur*' 'test_lifecycle_expiration_versioned_tags2' 'test_lifecycle_deletemarker_expiration_with_days_tag'
  'test_delete_marker_expiration')
mapfile -t listed < <(sed '/^#/d; /^$/d' scripts/s3-tests.txt)

dir=$(mktemp -d) servers=()
logs=$(realpath -m "${S3_LOGS:-$dir}")
mkdir -p "$logs"
trap 'kill "${servers[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
export ATOLL_CONFIG=/dev/null AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export AWS_DEFAULT_REGION=us-east-1 PYTHONPATH=$root/scripts PYTHONPYCACHEPREFIX=$root/bin/_pycache
unset PYTHONDONTWRITEBYTECODE # Each job would compile the suite again.
unset AWS_CA_BUNDLE           # Nothing here uses TLS, and Docker's registry 2.8 does not start with it.

# matches reports whether a case fits one of the patterns after it.
matches() {
  local name=$1 pattern
  shift
  for pattern; do
    # shellcheck disable=SC2053 # It is a pattern.
    [[ $name == $pattern ]] && return
  done
  return 1
}

# await waits until a command succeeds for the last server, whose name comes first.
await() {
  local deadline=$((SECONDS + 60))
  until "${@:2}" >/dev/null 2>&1; do
    if ! kill -0 "${servers[-1]}" 2>/dev/null || [ $SECONDS -ge $deadline ]; then
      cat "$logs/$1.log" >&2
      exit 1
    fi
    sleep 0.2
  done
}

# configure prints the suite's settings for a port and the seconds of a day. The other arguments are a command that
# prints a user's key.
configure() {
  local section user
  printf '[DEFAULT]\nhost = 127.0.0.1\nport = %s\nis_secure = False\nssl_verify = False\n' "$1"
  printf 'lc_debug_interval = %s\nrgw_restore_debug_interval = 1\nrgw_restore_processor_period = 1\n' "$2"
  printf '[fixtures]\nbucket prefix = atoll-{random}-\n'
  for section in "s3 main" "s3 alt" "s3 tenant" iam "iam root" "iam alt root"; do
    user=${section// /-}
    printf '[%s]\ndisplay_name = %s\nuser_id = %s\nemail = %s@example.com\ntenant = none\napi_name =\n' "$section" "$user" "$user" "$user"
    "${@:3}" "$user"
  done
}

atoll_key() {
  "$root/bin/atoll" user add "$1" --no-password >/dev/null
  "$root/bin/atoll" s3 key create "$1" -q | sed 's/^AWS_ACCESS_KEY_ID/access_key/; s/^AWS_SECRET_ACCESS_KEY/secret_key/'
}

# start_atoll takes a name, a program, the first of four ports, and the seconds of a day. It sets no max-lock: the suite's
# users ask for at most a year in compliance mode, but in governance mode for the year 2140, which no cap allows.
start_atoll() {
  local -x ATOLL_RUNTIME_DIR=$dir/$1 ATOLL_SERVER=unix:$dir/$1/data/api.sock
  mkdir "$dir/$1"
  "$2" server --data "$dir/$1/data" --disk "$dir/$1/disk" --listen "127.0.0.1:$3" --s3 "127.0.0.1:$(($3 + 3))" \
    --nbd none --redis none --spare 0 --trash-keep 0 2>"$logs/$1.log" &
  servers+=($!)
  await "$1" "$root/bin/atoll" status
  configure $(($3 + 3)) "$4" atoll_key >"$dir/$1.conf"
}

# MinIO's buckets have no owners, so all users get its root key.
minio_key() { printf 'access_key = suite\nsecret_key = suite-secret\n'; }

start_minio() {
  env -i HOME="$dir" MINIO_ROOT_USER=suite MINIO_ROOT_PASSWORD=suite-secret MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off \
    MINIO_BROWSER=off MINIO_CI_CD=on MINIO_KMS_SECRET_KEY="testkey-1:$(head -c 32 /dev/urandom | base64)" \
    "$minio" server --quiet --address "127.0.0.1:$1" "$dir/minio" >"$logs/minio.log" 2>&1 &
  servers+=($!)
  await minio curl -fs --noproxy '*' --max-time 5 "http://127.0.0.1:$1/minio/health/cluster"
  configure "$1" 1 minio_key >"$dir/minio.conf"
}

# build_short_days builds a server that lives only as long as this run, so that no real one has a setting which deletes
# objects early. Its day has nine seconds, because Atoll rounds ages up to midnight and the cases allow little for that.
build_short_days() {
  local entries=() source constant value copy
  while read -r source constant value; do
    copy=$dir/${source##*/}
    [ -e "$copy" ] || { cp "internal/$source" "$copy" && entries+=("\"internal/$source\": \"$copy\""); }
    grep -Eq "^(const |\s)$constant +=" "$copy" || { echo "internal/$source has no constant $constant" >&2; exit 1; }
    sed -Ei "s/^((const |\s)$constant +=).*/\1 $value/" "$copy"
  done <<'END'
gateway/s3/lifecycle.go day 9 * time.Second
gateway/s3/expire.go clockProbation 100 * time.Millisecond
server/frontend/s3/expiry.go firstExpiry 200 * time.Millisecond
server/frontend/s3/expiry.go expiryEvery 200 * time.Millisecond
END
  (IFS=, && echo "{\"Replace\": {${entries[*]}}}") >"$dir/overlay.json"
  "${GO:-go}" build -trimpath -ldflags '-s -w' -overlay "$dir/overlay.json" -o "$dir/atoll-short-days" ./cmd/atoll
}

# run takes a name, a server, a number of jobs, and options of pytest. It runs the cases on its input, and each job
# writes a file NAME.*.out.
run() {
  local work job runs=()
  work=$(mktemp -d -p "$dir")
  sed "s|^|$file::|" | split -e -n "r/$3" - "$work/"
  for job in "$work"/*; do
    [ -e "$job" ] || return 0
    (cd "$suite" && S3TEST_CONF=$dir/$2.conf COLUMNS=200 xargs -a "$job" "$python" -m pytest -p no:cacheprovider -p s3_tests_plugin \
      -v -rA --tb=no --show-capture=no --timeout "$timeout" "${@:4}" >"$(mktemp "$logs/$1.XXXXXX.out")" 2>&1) &
    runs+=($!)
  done
  for job in "${runs[@]}"; do wait "$job" || true; done
}

# run_unchanged runs all selected cases against a server. One of them needs a user without other buckets.
run_unchanged() {
  sed -n '/^test_list_buckets_paginated$/p' "$dir/selected" | run "$1" "$1" 1
  sed '/^test_list_buckets_paginated$/d' "$dir/selected" | run "$1" "$1" "$jobs"
}

run_applications() {
  local key
  mapfile -t key < <(ATOLL_SERVER=unix:$dir/atoll/data/api.sock bin/atoll s3 key create -q)
  env "${key[@]}" S3_ENDPOINT="http://127.0.0.1:$((port + 3))" REGISTRY="127.0.0.1:$((port + 9))" \
    "$python" -m pytest -p no:cacheprovider -q --tb=short --timeout "$timeout" --basetemp "$dir/applications" scripts/s3_applications.py
}

output() { for name; do find "$logs" -name "$name.*.out" -exec cat {} +; done; }
# results prints the result, the name and the reason for each case of the named runs.
results() { output "$@" | sed -En "s#^(PASSED|FAILED|ERROR) $file::#\1 #p"; }
passes() { results "$@" | awk '$1 == "PASSED" { print $2 }' | sort -u; }

rm -f "$logs"/{atoll,minio,expiring}.*.out "$logs/short-days.log"
touch "$dir"/{selected,expiring}
while read -r name; do
  [ $# -eq 0 ] || matches "$name" "$@" || continue
  echo "$name" >>"$dir/selected"
  if matches "$name" "${listed[@]}"; then
    continue
  elif matches "$name" "${expiring[@]}"; then
    echo "$name" >>"$dir/expiring"
  fi
done < <(sed -n 's/^def \(test_[A-Za-z0-9_]*\)(.*/\1/p' "$suite/$file" | sort -u)

[ ! -s "$dir/expiring" ] || build_short_days
start_atoll atoll bin/atoll "$port" 1
beside=()
if [ -s "$dir/expiring" ]; then # These cases mostly sleep, so they run all at once.
  start_atoll short-days "$dir/atoll-short-days" $((port + 4)) 10
  timeout=$((timeout + 100)) run expiring short-days "$(wc -l <"$dir/expiring")" --adapt <"$dir/expiring" &
  beside+=($!)
fi
if [ -x "$minio" ]; then
  start_minio $((port + 8))
  run_unchanged minio &
  beside+=($!)
fi
run_unchanged atoll
for job in "${beside[@]}"; do wait "$job"; done

# A case that has an adapted run is judged by that alone.
failed=0
fail() {
  echo "FAILED $*"
  failed=$((failed + 1))
}
declare -A judged
while read -r result name why; do
  judged[${name%%[*}]=1
  if ! matches "${name%%[*}" "${listed[@]}"; then
    [ "$result" = PASSED ] || fail "$name $why"
  elif [ "$result" = PASSED ]; then
    echo "listed, but passes: $name"
  fi
done < <(results atoll | grep -vwFf "$dir/expiring" || true; results expiring)
while read -r name; do
  [ -n "${judged[$name]:-}" ] || matches "$name" "${listed[@]}" || fail "$name was skipped, or has no result"
done <"$dir/selected"
if [ $# -eq 0 ] || matches applications "$@"; then run_applications || fail "an application"; fi
if grep -sE 'level=ERROR|panic' "$logs"/{atoll,short-days}.log | grep .; then fail "the server has logged errors"; fi

cases=$(output atoll | awk '/collected [0-9]+ item/ { n += $(NF - 1) } END { print n + 0 }')
echo "s3-tests: $cases cases in $(wc -l <"$dir/selected") functions"
echo "Atoll passes $(passes atoll | wc -l) unchanged, and $(passes atoll expiring | wc -l) with short days; $failed failed unexpectedly"
if [ -x "$minio" ]; then
  echo "MinIO passes $(passes minio | wc -l) unchanged ($("$minio" --version | awk 'NR == 1 { print $3 }'))"
else
  echo "MinIO is left out: there is no program $minio; \"make packages\" installs it"
fi
[ "$failed" -eq 0 ] && { [ -s "$dir/selected" ] || matches applications "$@"; }
