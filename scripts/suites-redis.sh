#!/usr/bin/env bash
# Runs the test suite of Redis 7.0.15 against the Redis gateway, and then real job queues and
# Sentinel clients against three servers; arguments are for go test.
# ATOLL_REDIS_SOURCE names a folder with that source. Without it Debian 12's source package is
# fetched into a temporary one, which needs no root and leaves apt's own lists as they are.
set -euo pipefail
cd "$(dirname "$0")/.."
for program in tclsh redis-cli redis-benchmark; do
  command -v $program >/dev/null || { echo "$program is missing: apt-get install tcl redis-tools" >&2; exit 1; }
done
if ! { /usr/bin/python3 -c 'import celery, rq' && ruby -e 'require "sidekiq"' && command -v npm; } >/dev/null 2>&1; then
  echo "job queues are missing: apt-get install python3-celery python3-rq python3-redis ruby-sidekiq npm" >&2
  exit 1
fi
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
fetch() (
  cd "$dir"
  mkdir -p lists/partial none
  # shellcheck disable=SC2016 # apt fills it in
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Component: main' | sort -u | head -1)
  echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bookworm main" >sources.list
  apt=(timeout 300 apt-get -qq -o Dir::Etc::sourcelist="$dir/sources.list" -o Dir::Etc::sourceparts="$dir/none"
    -o Dir::State::lists="$dir/lists" -o Dir::Cache="$dir/cache" -o APT::Sandbox::User="$(id -un)")
  "${apt[@]}" update && "${apt[@]}" source --download-only redis >/dev/null &&
    tar -xzf redis_7.0.15.orig.tar.gz --strip-components=1 -C redis
)
mkdir "$dir/redis"
if [ -n "${ATOLL_REDIS_SOURCE:-}" ]; then
  cp -r "$ATOLL_REDIS_SOURCE"/{runtest,tests} "$dir/redis" # the suite writes there
elif ! fetch; then
  echo "apt cannot get the source of Redis 7.0.15; name a folder with it in ATOLL_REDIS_SOURCE" >&2
  exit 1
fi
mkdir -p "$dir/redis/src"
ln -s "$(command -v redis-cli)" "$(command -v redis-benchmark)" "$dir/redis/src"
ATOLL_REDIS_SOURCE=$dir/redis "${GO:-go}" test ./internal/gateway/resp -count=1 -timeout 1h -v -run TestRedisSuite "$@"

timeout 600 npm install --silent --no-save --ignore-scripts --prefix "$dir/node" \
  bullmq@6 bottleneck@2 ioredis@6 redis@6 socket.io@4 socket.io-client@4 @socket.io/redis-adapter@8
ATOLL_NODE_MODULES=$dir/node/node_modules "${GO:-go}" test ./e2e -count=1 -timeout 30m -v -run TestRedisApplications "$@"
