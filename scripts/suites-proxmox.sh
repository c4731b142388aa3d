#!/usr/bin/env bash
# Drives the plugin for Proxmox VE through Proxmox's own PVE::Storage, against three servers and
# QEMU guests, as root. ATOLL_SUITES names a folder with checkouts of pve-storage and pve-common
# (https://git.proxmox.com). ONLY is a pattern for the parts to run; arguments are for go test.
set -euo pipefail
ATOLL_PROXMOX=$(realpath "${ATOLL_SUITES:?names no folder with pve-storage and pve-common}")
export ATOLL_PROXMOX
for file in pve-storage/src/PVE/Storage.pm pve-common/src/PVE/Tools.pm; do
  [ -e "$ATOLL_PROXMOX/$file" ] || { echo "suites-proxmox: $ATOLL_PROXMOX/$file is missing" >&2; exit 1; }
done
[ "$EUID" -eq 0 ] || { echo "suites-proxmox: block devices need root" >&2; exit 1; }
cd "$(dirname "$0")/.."
bash scripts/packages.sh qemu-system-x86 linux-image-cloud-amd64 busybox-static e2fsprogs xfsprogs fuse3 kmod udev \
  lib{anyevent,clone,devel-cycle,encode-locale,file-chdir,filesys-df,json,linux-inotify2,net-dbus,net-ip,netaddr-ip}-perl \
  lib{posix-strptime,string-shellquote,timedate,www,xml-libxml,yaml-libyaml}-perl
exec "${GO:-go}" test -vet=off -count=1 -timeout 1h -v -run "^TestProxmox\$/${ONLY:-}" ./e2e/guest "$@"
