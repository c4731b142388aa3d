#!/usr/bin/env bash
# Starts the daemon of one Proxmox host, in new mount and UTS namespaces.
#
# usage: host.sh NAME PACKAGES-ROOT RUN-DIR CLUSTER-DIR SOURCES
set -euo pipefail
name=$1 root=$2 run=$3 cluster=$4 sources=$5
here=$(realpath "$(dirname "$0")")

# This namespace's copies of other tests' mounts would keep their devices busy.
awk '$3 ~ /^fuse/ || $1 ~ /^\/dev\/(loop|nbd)/ { print $2 }' /proc/mounts | tac | while read -r dir; do
  case $dir in "${TMPDIR:-/tmp}"/* | /var/tmp/* | /dev/shm/* | /run/*) umount -lc "$dir" || true ;; esac
done
hostname "$name"
mount -n -t overlay overlay -o "lowerdir=$root/usr:/usr" /usr
mount -n --bind "$run" /run
mount -n -t tmpfs tmpfs /var/log # Proxmox keeps the logs of its tasks there.
mkdir -p /var/log/pve/tasks/{{0..9},{A..F}}
exec env -i perl -T -I"$here" -I"$sources/pve-storage/src" -I"$sources/pve-common/src" "$here/daemon.pl" "$cluster"
