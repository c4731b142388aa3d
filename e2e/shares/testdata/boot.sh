#!/usr/bin/env bash
# The first process of a test host, in new namespaces. DIR is its disk, and keeps its files for the next boot.
#
# usage: boot.sh NAME DIR INSTALLED-TREE
set -euo pipefail
name=$1 dir=$2 installed=$3
# shellcheck source=/dev/null
source "$(dirname "$0")/../../testdata/host.sh"
cd "$dir"
mkdir -p root/{proc,sys,dev,run,root,mnt,var/{log/samba,log/journal,cache/samba,lib/samba/private,lib/nfs}} root/{usr,etc} {upper,work}/{usr,etc}
mount --bind root root
for tree in usr etc; do
  mount -t overlay overlay -o "lowerdir=/$tree,upperdir=upper/$tree,workdir=work/$tree" "root/$tree"
done
cd root

if [ ! -e bin ]; then
  chmod 755 .
  mkdir -m 1777 tmp var/tmp
  ln -s usr/{bin,sbin,lib,lib64} .
  ln -s /run var/run
  # Of the machine's own services and settings, only the journal is left.
  rm -rf etc/{atoll,fstab,hostname,hosts,resolv.conf,machine-id,systemd/system} usr/local/bin/atoll \
    usr/lib/systemd/{system/*.wants,system-generators}
  mkdir -p etc/systemd/{system/sysinit.target.wants,system.conf.d} etc/atoll
  ln -s /lib/systemd/system/systemd-journald.service etc/systemd/system/sysinit.target.wants
  printf '[Manager]\nDefaultEnvironment=LEASE=10 ATOLL_SPARE=0\n' >etc/systemd/system.conf.d/test.conf
  echo "$name" >etc/hostname
  echo "127.0.0.1 localhost $name" >etc/hosts
  : >etc/machine-id
  cp -r "$installed/usr" .
  chroot . sh -c 'id alice || useradd --uid 4321 alice'
fi

boot
