#!/usr/bin/env bash
# Runs test_s3.py of ceph/s3-tests against the S3 gateway of a new server on loopback. The folder
# ATOLL_SUITES has the repository as s3-tests. Every case must pass unless scripts/s3-tests.txt lists it.
#   PYTHON    a Python with the suite's requirements and pytest-timeout (default: python3)
#   S3_ALL=1  also runs the listed cases, and names those that pass
#   S3_JOBS   how many cases run at a time (default: 4)
#   S3_PORT   the first of four free ports (default: 27410)
# Arguments are patterns that select cases.
set -euo pipefail
cd "$(dirname "$0")/.."
atoll=$PWD/bin/atoll listed=$PWD/scripts/s3-tests.txt python=${PYTHON:-python3} jobs=${S3_JOBS:-4}
suite=${ATOLL_SUITES:?name the folder that has s3-tests}/s3-tests
"$python" -c 'import boto3, pytest, pytest_timeout' ||
  { echo "install $suite/requirements.txt and pytest-timeout, and name that Python in PYTHON" >&2; exit 1; }

dir=$(mktemp -d)
export ATOLL_RUNTIME_DIR=$dir ATOLL_SERVER=unix:$dir/data/api.sock ATOLL_CONFIG=/dev/null
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export AWS_DEFAULT_REGION=us-east-1 S3TEST_CONF=$dir/s3tests.conf PYTHONDONTWRITEBYTECODE=1
port=${S3_PORT:-27410}
"$atoll" server --data "$dir/data" --listen "127.0.0.1:$port" --s3 "127.0.0.1:$((port + 3))" --nbd none --redis none \
  --disk "$dir/disk" --spare 0 --trash-keep 0 2>"$dir/log" &
server=$!
trap 'kill $server || true; wait; rm -rf "$dir"' EXIT
until "$atoll" status >/dev/null 2>&1; do
  kill -0 $server 2>/dev/null && [ $SECONDS -lt 60 ] || { cat "$dir/log" >&2; exit 1; }
  sleep 0.2
done

{
  printf '[DEFAULT]\nhost = 127.0.0.1\nport = %s\nis_secure = False\nssl_verify = False\n' $((port + 3))
  printf '[fixtures]\nbucket prefix = atoll-{random}-\n'
  for section in "s3 main" "s3 alt" "s3 tenant" iam "iam root" "iam alt root"; do
    user=${section// /-}
    "$atoll" user add "$user" --no-password >/dev/null
    printf '[%s]\ndisplay_name = %s\nuser_id = %s\nemail = %s@example.com\ntenant = none\napi_name =\n' "$section" "$user" "$user" "$user"
    "$atoll" s3 key create "$user" -q | sed 's/^AWS_ACCESS_KEY_ID/access_key/; s/^AWS_SECRET_ACCESS_KEY/secret_key/'
  done
} >"$S3TEST_CONF"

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
mapfile -t patterns < <(sed '/^#/d; /^$/d' "$listed")
cd "$suite"
file=s3tests/functional/test_s3.py
total=0
while read -r name; do
  total=$((total + 1))
  [ $# -eq 0 ] || matches "$name" "$@" || continue
  [ -z "${S3_ALL:-}" ] && matches "$name" "${patterns[@]}" && continue
  echo "$file::$name" >>"$dir/cases.$((total % jobs))"
done < <(sed -n 's/^def \(test_[A-Za-z0-9_]*\)(.*/\1/p' $file | sort -u)

runs=()
for cases in "$dir"/cases.*; do
  xargs -a "$cases" "$python" -m pytest -p no:cacheprovider -q -rA --tb=no --show-capture=no --timeout "${S3_TIMEOUT:-120}" >"$cases.out" 2>&1 &
  runs+=($!)
done
wait "${runs[@]}" || true

passed=0 failed=0
while read -r result name why; do
  name=${name#*::}
  if [ "$result" = PASSED ]; then
    passed=$((passed + 1))
    ! matches "${name%%[*}" "${patterns[@]}" || echo "listed, but passes: $name"
  elif ! matches "${name%%[*}" "${patterns[@]}"; then
    failed=$((failed + 1))
    echo "FAILED $name $why"
  fi
done < <(grep -hE '^(PASSED|FAILED|ERROR) ' "$dir"/cases.*.out)
grep -E 'level=ERROR|panic' "$dir/log" && failed=$((failed + 1))
echo "s3-tests: $passed cases passed, $failed failed unexpectedly; test_s3.py has $total functions"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
