#!/usr/bin/env bash
# Writes the initramfs of a guest that is an NFS client at 10.0.0.4, and runs a shell on its console.
#
# usage: initramfs.sh KERNEL-VERSION [PJDFSTEST-DIR] EMPTY-DIR OUTPUT
set -euo pipefail
version=$1 pjdfstest=$2 output=$4
cd "$3"
mkdir -p {proc,sys,dev,tmp,mnt,run,etc,modules,usr/bin,usr/sbin,usr/lib,usr/lib64,usr/share/git-core/templates}
chmod 755 .
ln -s usr/{bin,sbin,lib,lib64} .

add() { # a program, and its place
  install -D "$1" "./$2"
  { ldd "$1" 2>/dev/null || true; } | { grep -o '/[^ ]*' || true; } | while read -r library; do install -D "$library" "./$library"; done
}
for program in busybox git sqlite3 flock mount mount.nfs4; do add "$(command -v $program)" "$(command -v $program)"; done
if [ -n "$pjdfstest" ]; then
  add "$pjdfstest/pjdfstest" pjdfstest/pjdfstest
  cp -r "$pjdfstest/tests" pjdfstest
fi
cp /etc/{netconfig,protocols,services} etc
# pjdfstest makes its names with "openssl md5", which takes an emulator long to load.
printf '#!/bin/sh\nmd5sum | cut -c 1-32\n' | install /dev/stdin usr/bin/openssl

n=10
modprobe --all --show-depends --set-version "$version" virtio_pci virtio_net nfsv4 nfsv3 | awk '$1 == "insmod" && !seen[$2]++ { print $2 }' |
  while read -r module; do cp "$module" "modules/$((n++)).ko"; done

install /dev/stdin init <<'END'
#!/bin/busybox sh
/bin/busybox --install -s 2>/dev/null
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done
hostname guest
ip link set lo up && ip link set eth0 up && ip address add 10.0.0.4/24 dev eth0
stty -echo
echo "guest ready"
while read -r line; do eval "$line"; done
END
find . | busybox cpio -o -H newc >"$output"
