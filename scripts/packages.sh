#!/usr/bin/env bash
# Installs the Debian packages that the tests use, if they are missing. A mirror
# that is slow or away for a moment is tried again; if that does not help, the
# tests that need what is missing say so. Arguments replace the list of packages.
set -euo pipefail
want=(iproute2 nftables nbdkit libnbd-bin python3-libnbd nbd-client fio qemu-utils e2fsprogs xfsprogs fuse3 jq
  qemu-system-x86 busybox-static linux-image-cloud-amd64 gcc libc6-dev curl xz-utils zstd bzip2
  git rsync sqlite3 postgresql chromium-headless-shell ceph-mon ceph-osd ceph-common redis-server redis-tools
  python3-redis nodejs node-redis litmus cadaver)
want+=(systemd nfs-ganesha nfs-ganesha-vfs libnfs-utils samba samba-vfs-modules smbclient tgt qemu-block-extra keepalived)
[ -z "${ATOLL_LONG:-}" ] || want+=(radosgw ceph-mds ceph-fuse)

# from_conda installs a version of a program that Debian lacks, into the user's cache.
# A third argument names its package, if that has another name, and a fourth the program, if the first is a library.
from_conda() {
  local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/atoll/tools/$1
  [ ! -x "$prefix/bin/${4:-$1}" ] || return 0
  command -v micromamba >/dev/null &&
    timeout 300 micromamba create -q -y -p "$prefix" --override-channels -c conda-forge "${3:-$1}=$2" >/dev/null
}

# from_npm installs packages into a folder of the user's cache, which the first argument names.
from_npm() {
  local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/atoll/tools/$1
  [ -e "$prefix/node_modules/.package-lock.json" ] ||
    timeout 300 npm install --silent --no-save --no-audit --ignore-scripts --prefix "$prefix" "${@:2}"
}

# Copies are tested against a real S3 server. Garage starts in a second; without micromamba,
# Ceph's gateway takes its place.
[ $# -gt 0 ] || command -v garage >/dev/null || from_conda garage 2 || want+=(radosgw)
# Garage has neither versioning nor Object Lock.
[ $# -gt 0 ] || command -v minio >/dev/null || from_conda minio 2025 minio-server || want+=(radosgw)
if [ $# -eq 0 ]; then
  want+=(rclone restic haproxy openssl)
  want+=(glewlwyd dbconfig-no-thanks) # an OpenID Connect provider
  want+=(perl libperl-critic-perl lvm2) # for the Proxmox plugin
  command -v etcd >/dev/null || from_conda etcd 3 || want+=(etcd-server etcd-client)
  command -v helm >/dev/null || from_conda helm 4 kubernetes-helm || echo "cannot install Helm; the test of the chart will say so" >&2
  from_conda aws 2.36 awscli || echo "cannot install the AWS CLI; its test will say so" >&2
  from_conda boto3 1 boto3 python3 || echo "cannot install boto3; its test will say so" >&2
  from_npm aws-sdk-js aws-sdk@2 @aws-sdk/{client-s3,lib-storage,s3-presigned-post,s3-request-presigner}@3 ||
    echo "cannot install the JavaScript SDKs; their test will say so" >&2
  from_conda mc 2025 minio-client || echo "cannot install MinIO's client; the test of moving in will say so" >&2
  from_conda redis-server 7.4 || echo "cannot install Redis 7.4; the tests of field expiry will say so" >&2
fi
[ $# -eq 0 ] || want=("$@")

# missing lists the packages that are not there, whole.
missing() {
  for p in "${want[@]}"; do
    dpkg-query -W -f='${Status}\n' "$p" 2>/dev/null | grep -q '^install ok installed$' || echo "$p"
  done
}

mapfile -t left < <(missing)
[ ${#left[@]} -eq 0 ] && exit 0
if [ "$(id -u)" -ne 0 ]; then
  echo "not root: cannot install ${left[*]}; the tests that need them will say so" >&2
  exit 0
fi
echo "installing: ${left[*]}"
# Debian starts these servers on every address, now and at each boot. The tests run their own, in namespaces.
mask() { # package, units
  dpkg-query -W -f='${Status}\n' "$1" 2>/dev/null | grep -q ' installed$' && return
  mkdir -p /etc/systemd/system
  for unit in "${@:2}"; do [ -e "/etc/systemd/system/$unit" ] || ln -sv /dev/null "/etc/systemd/system/$unit"; done
}
for p in "${left[@]}"; do
  case $p in
  nfs-ganesha) mask "$p" nfs-ganesha.service nfs-ganesha-lock.service && mask rpcbind rpcbind.service rpcbind.socket ;;
  samba) mask "$p" smbd.service nmbd.service samba-ad-dc.service ;;
  samba-testsuite) mask winbind winbind.service ;;
  glewlwyd) mask "$p" glewlwyd.service && debconf-set-selections <<<'glewlwyd glewlwyd/config_type select No configuration' ;;
  tgt) mask "$p" tgt.service ;;
  esac
done
export DEBIAN_FRONTEND=noninteractive
apt=(timeout 600 apt-get -qq -o DPkg::Lock::Timeout=120 -o Acquire::Retries=3 -o Acquire::http::Timeout=30)
# A machine with an empty /boot does not start this kernel, and the tests' guests bring their own initramfs.
if [ -z "$(ls -A /boot 2>/dev/null)" ]; then export INITRD=No; fi
[ -z "${CI:-}" ] || apt+=(-o DPkg::Options::=--force-unsafe-io) # That machine need not survive a power cut.
dpkg --configure -a >/dev/null || true # what an interrupted run has left
for pause in 5 20 60 0; do
  # Packages may still come from lists that are there when no new ones can be had.
  "${apt[@]}" update || echo "apt-get update failed" >&2
  "${apt[@]}" install -y --no-install-recommends "${left[@]}" >/dev/null || true
  mapfile -t left < <(missing)
  [ ${#left[@]} -eq 0 ] && exit 0
  sleep $pause
done
for p in "${left[@]}"; do # one that cannot be had must not keep out the others
  "${apt[@]}" install -y --no-install-recommends "$p" >/dev/null || true
done
mapfile -t left < <(missing)
[ ${#left[@]} -eq 0 ] || echo "cannot install ${left[*]}; the tests that need them will say so" >&2
