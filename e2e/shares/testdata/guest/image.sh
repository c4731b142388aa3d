#!/usr/bin/env bash
# Builds DIR/kernel and DIR/initramfs from this machine's programs, for a guest with Linux's NFS client.
#
# usage: image.sh DIR [BUILT-PJDFSTEST]
set -euo pipefail
here=$(dirname "$(realpath "$0")") dir=$1 pjdfstest=${2:-}
kernel=$(printf '%s\n' /boot/vmlinuz-*-cloud-amd64 | sort -V | tail -1)
ln -s "$kernel" "$dir/kernel"
mkdir -p "$dir"/root/{bin,dev,etc,proc,run,sys,tmp}
cd "$dir/root"

libraries() { ldd "$@" 2>/dev/null | grep -o '[[:space:]]/[^ ]*' || true; }
programs=(/usr/bin/{git,sqlite3,sleep} /usr/sbin/mount.nfs)
modprobe --set-version "${kernel#*-}" --show-depends --all virtio_pci virtio_net nfsv3 nfsv4 | awk '$1 == "insmod" && !seen[$2]++ { print $2 }' >modules
{ echo "${programs[@]}" /etc/{netconfig,protocols,services} && libraries "${programs[@]}" ${pjdfstest:+"$pjdfstest/pjdfstest"} && cat modules; } |
  xargs -n 1 | sort -u | xargs cp --parents --dereference -t .
cp /bin/busybox bin
ln -s busybox bin/sh
ln -s git usr/bin/git-upload-pack
install "$here/init.sh" init
printf '%s\n' root:x:0:0::/tmp:/bin/sh nobody:x:65534:65534::/: >etc/passwd
printf '%s\n' root:x:0: nogroup:x:65534: >etc/group
mkdir sources
cp -r "$here"/../../../../docs/{README.md,guide} sources
if [ -n "$pjdfstest" ]; then
  mkdir pjdfstest
  cp -r "$pjdfstest"/{pjdfstest,tests} pjdfstest
  cat "$here/faster.sh" >>pjdfstest/tests/misc.sh
fi
chmod -R a+rX .
find . | busybox cpio -o -H newc >../initramfs
