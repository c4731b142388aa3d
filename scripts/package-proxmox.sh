#!/usr/bin/env bash
# Makes the .deb of the plugin for Proxmox VE, which serves all architectures.
#
# usage: package-proxmox.sh VERSION FILE
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 VERSION FILE" >&2; exit 2; }
version=$1 file=$(realpath -m "$2")
cd "$(dirname "$0")/.."
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
umask 022
chmod 755 "$root"

(cd deploy/proxmox/perl && find . -name '*.pm' -exec install -D -m 644 {} "$root/usr/share/perl5/{}" \;)
install -D -m 755 -t "$root/usr/share/atoll-proxmox" deploy/proxmox/lvm-filter
install -D -m 644 deploy/proxmox/atoll.service.conf "$root/usr/lib/systemd/system/atoll.service.d/proxmox.conf"
install -D -m 644 deploy/packaging/proxmox/copyright "$root/usr/share/doc/atoll-proxmox/copyright"
install -D -m 755 -t "$root/DEBIAN" deploy/packaging/proxmox/{postinst,prerm}
install -m 644 -t "$root/DEBIAN" deploy/packaging/proxmox/triggers

# The version is spelled as in package.sh.
version=${version#v}
version=${version/-/\~}
sed "s/@VERSION@/${version//-/.}-1/" deploy/packaging/proxmox/control >"$root/DEBIAN/control"
mkdir -p "${file%/*}"
dpkg-deb --root-owner-group -Zxz --build "$root" "$file" >/dev/null
