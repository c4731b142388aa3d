#!/bin/sh
# The first process of the guest. It runs each line of its console as a script, and prints the exit code.
# shellcheck shell=bash disable=SC2013,SC2046,SC2317
export PATH=/usr/bin:/usr/sbin:/bin HOME=/tmp

# mount_share VERSION ADDRESS DIR mounts with the options that the manual gives.
mount_share() {
  mkdir -p "$3"
  mount.nfs -o "vers=$1$([ "$1" != 3 ] || echo ,nolock)" "$2:/photos" "$3"
  grep " $3 .*vers=$1," /proc/mounts
}

# use_git leaves a repository and a clone with the same two commits in the current directory.
use_git() {
  git config --global user.name Alice
  git config --global user.email alice@example.com
  cp -r /sources first
  cd first
  git init -q
  git add .
  git commit -qm one
  git mv guide moved
  echo more >>README.md
  git commit -qam two
  git gc -q
  git clone -q . ../second
  cd ../second
  git checkout -q HEAD~
  diff -r guide /sources/guide
  git checkout -q -
  git fsck --strict
  [ -z "$(git status --porcelain)" ]
}

# count has two processes add 25 each to the number in the database "db".
count() {
  add() { yes 'BEGIN IMMEDIATE; UPDATE counter SET n = n + 1; COMMIT;' | head -25 | sqlite3 -bail -cmd '.timeout 120000' db; }
  add &
  add
  wait $!
}

# in_background NAME COMMAND... runs a command in the background, and leaves its output and exit code in /tmp/NAME.end.
in_background() {
  local file="/tmp/$1"
  shift
  {
    set +e
    (set -e; "$@") >"$file.out" 2>&1
    echo "ended with $?" >>"$file.out"
    mv "$file.out" "$file.end"
  } &
}

# hold keeps a transaction open in the database "db", and commits it at the end.
hold() {
  {
    echo 'BEGIN EXCLUSIVE; UPDATE counter SET n = -1;'
    echo '.once /tmp/locked'
    echo 'SELECT 1;'
    until [ -e /tmp/stop ]; do sleep 1; done
    echo 'COMMIT;'
  } | sqlite3 -bail db
}

# append writes pieces to one open file, and notes each in /tmp/NAME.count once it is committed. A piece is larger than one request.
append() {
  local i=0
  exec 3>log
  until [ -e /tmp/stop ]; do
    echo $((++i)) >&3
    dd if=/usr/bin/git bs=1100k count=1 conv=fsync status=none >&3
    echo $i >"/tmp/$1.next"
    mv "/tmp/$1.next" "/tmp/$1.count"
    sleep 0.2
  done
  touch last # This uses the handle of the directory.
}

# await_commits NAME... waits until each of these writers has committed three more pieces.
await_commits() {
  committed() { cat "/tmp/$1.count" 2>/dev/null || echo 0; }
  for name; do
    goal=$(($(committed "$name") + 3))
    until [ "$(committed "$name")" -ge $goal ]; do
      if cat "/tmp/$name.end" 2>/dev/null; then return 1; fi
      sleep 0.5
    done
  done
}

# pjdfstest runs some of that suite's files, or all. It prints each failure, and the number of checks in each file.
pjdfstest() {
  rm -rf /tmp/results
  [ $# -gt 0 ] || set -- $(cd /pjdfstest/tests && ls -S -- */*.t)
  # shellcheck disable=SC2016
  printf '%s\n' "$@" | xargs -n 1 -P 4 sh -c 'mkdir -p /tmp/results/${0%/*}; sh /pjdfstest/tests/$0 >/tmp/results/$0 2>&1 || true'
  cd /tmp/results
  for file; do
    awk -v file="$file" '/^1\.\./ { planned = substr($0, 4) } /(^|: )(not )?ok [0-9]/ { ran++ }
      /not ok/ && !/TODO/ { print "failed", file, ran, $0 } END { print "ran", file, ran + 0, planned + 0 }' "$file"
  done
}

busybox mount -t proc proc /proc # From here on, the shell finds the other commands in itself.
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
ln -s /proc/mounts /etc/mtab
for module in $(cat /modules); do insmod "$module"; done
hostname guest
ip link set lo up
ip link set eth0 up
ip address add 10.0.0.4/24 dev eth0
stty -echo -onlcr
echo ready
while read -r line; do
  (set -e; eval "$line") </dev/null
  echo "exit code $?.end"
done
