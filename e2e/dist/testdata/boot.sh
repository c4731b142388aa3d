#!/usr/bin/env bash
# The first process of a test host, in new namespaces.
#
# usage: boot.sh NAME DEBIAN-ROOT EMPTY-DIR PACKAGES-DIR
set -euo pipefail
name=$1 debian=$2 dir=$3 packages=$4
[ $$ = 1 ] || { echo "$0: not in a PID namespace of its own" >&2; exit 1; }
mount --make-rprivate /
mount -t tmpfs tmpfs "$dir"
cd "$dir"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$debian,upperdir=upper,workdir=work" root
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

mkdir old
pivot_root . old
umount --lazy /old
exec env -i container=atoll-test /usr/bin/setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio /lib/systemd/systemd --unit=multi-user.target
