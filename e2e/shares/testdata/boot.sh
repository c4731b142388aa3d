#!/usr/bin/env bash
# The first process of a test host, in new namespaces. DIR is its disk, and keeps its files for the next boot.
#
# usage: boot.sh NAME DIR INSTALLED-TREE
set -euo pipefail
name=$1 dir=$2 installed=$3
[ $$ = 1 ] || { echo "$0: not in a PID namespace of its own" >&2; exit 1; }
mount --make-rprivate /
cd "$dir"
mkdir -p root/{proc,sys,dev,run,old,root,mnt,var/{log/samba,log/journal,cache/samba,lib/samba/private,lib/nfs}} root/{usr,etc} {upper,work}/{usr,etc}
mount --bind root root
for tree in usr etc; do
  mount -t overlay overlay -o "lowerdir=/$tree,upperdir=upper/$tree,workdir=work/$tree" "root/$tree"
done
cd root

# The machine's kernel settings are read-only.
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty,fuse,loop-control} dev
minors=$(($(cat /sys/module/loop/parameters/max_part) + 1))
for i in {0..127}; do mknod -m 600 "dev/loop$i" b 7 $((i * minors)); done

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

pivot_root . old
umount --lazy /old
exec env -i container=atoll-test /usr/bin/setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio /lib/systemd/systemd --unit=multi-user.target
