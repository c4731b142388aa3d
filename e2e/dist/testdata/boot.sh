#!/usr/bin/env bash
# The first process of a test host, in new namespaces.
#
# usage: boot.sh NAME DEBIAN-ROOT EMPTY-DIR PACKAGES-DIR
set -euo pipefail
name=$1 debian=$2 dir=$3 packages=$4
# shellcheck source=/dev/null
source "$(dirname "$0")/../../testdata/host.sh"
mount -t tmpfs tmpfs "$dir"
cd "$dir"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$debian,upperdir=upper,workdir=work" root
cd root

for disk in mnt/a mnt/b; do
  mkdir "$disk"
  mount -t tmpfs -o size=8G tmpfs "$disk"
done
mkdir packages
mount --bind -o ro "$packages" packages

echo "$name" >etc/hostname
echo "127.0.0.1 localhost $name" >etc/hosts
: >etc/resolv.conf
: >etc/machine-id
chroot . useradd --create-home alice
echo 'alice ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/alice

# Of Debian's own services, only the journal runs.
rm -r {etc,lib}/systemd/system/*.wants
mkdir etc/systemd/system/sysinit.target.wants
ln -s /lib/systemd/system/systemd-journald.service etc/systemd/system/sysinit.target.wants

boot
