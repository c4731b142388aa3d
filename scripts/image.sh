#!/usr/bin/env bash
# Writes the container image of a Linux binary as an OCI archive. It needs
# neither a container engine nor root, but a Debian machine: the image's other
# programs come from that machine's package sources.
#
# usage: image.sh BINARY ARCHIVE [NAME]
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 BINARY ARCHIVE [NAME]" >&2; exit 2; }
binary=$1 archive=$2
repo=$(realpath "$(dirname "$0")/..")
version=${VERSION:-$(bash "$repo/scripts/version.sh")}
name=${3:-localhost/atoll:${version//+/_}}
if [[ ! $name =~ ^[a-z0-9][a-z0-9._:/-]*:[A-Za-z0-9_][A-Za-z0-9._-]*$ ]]; then
  echo "image: name $name: want REPOSITORY:TAG" >&2
  exit 2
fi
build=$(${GO:-go} version -m "$binary")
if [[ $build != *GOOS=linux* || $build != *CGO_ENABLED=0* ]]; then
  echo "image: $binary is not a static binary for Linux; build it with CGO_ENABLED=0" >&2
  exit 2
fi
arch=$(sed -n 's/.*\tGOARCH=//p' <<<"$build")
packages=$repo/deploy/packaging/image-packages.txt
epoch=${SOURCE_DATE_EPOCH:-0}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

# pack writes a directory as a tar stream that does not depend on who made it, or when.
pack() { tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$epoch" -c "${@:2}"; }

# download fetches the packages and their dependencies into $work/apt/archives.
# APT gets a state of its own, in which only the unwanted packages are installed.
download() {
  command -v apt-get >/dev/null || { echo "image: needs apt-get; build the image on Debian" >&2; exit 1; }
  mkdir -p "$work"/apt/{lists,archives}/partial
  local package wanted apt=(apt-get -qq -o Acquire::Retries=3 -o Acquire::Languages=none -o Debug::NoLocking=1
    -o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o "APT::Sandbox::User=$(id -un)"
    -o "Dir::State=$work/apt" -o "Dir::State::status=$work/apt/status" -o "Dir::Cache=$work/apt")
  sed -n 's/^-//p' "$packages" | while read -r package; do
    printf 'Package: %s\nStatus: install ok installed\nVersion: 99:0\nArchitecture: %s\nMulti-Arch: allowed\n\n' "$package" "$arch"
  done >"$work/apt/status"
  mapfile -t wanted < <(grep '^[a-z]' "$packages")
  "${apt[@]}" update
  "${apt[@]}" install --download-only --no-install-recommends "${wanted[@]}"
}

# unpack makes a root of the downloaded packages, without running anything of theirs.
unpack() {
  local root=$1 dir deb
  for dir in bin sbin lib lib64; do
    mkdir -p "$root/usr/$dir"
    ln -s "usr/$dir" "$root/$dir"
  done
  mkdir -p "$root"/{dev,proc,sys,run,root,tmp,etc/ssl/certs,var/lib/dpkg/status.d}
  for deb in "$work"/apt/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink --no-same-permissions -C "$root"
    # Vulnerability scanners read here what an image without dpkg contains.
    dpkg-deb --field "$deb" >"$root/var/lib/dpkg/status.d/$(dpkg-deb --field "$deb" Package)"
  done
  rm -rf "$root"/usr/share/{man,info,locale,lintian,bash-completion} "$root"/usr/lib/{systemd,udev,*/gconv} "$root"/usr/sbin/xfs_scrub*
  find "$root/usr/share/doc" -type f ! -name copyright -delete
  chmod 1777 "$root/tmp"
  cat "$root"/usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
  ln -sf /proc/self/mounts "$root/etc/mtab"
  printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' >"$root/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$root/etc/group"
}

# Debian's layer is kept for the day, so that it never lags far behind security updates.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/atoll/image
base=$cache/$arch-$(date -u +%F)-$(cat "$packages" "$0" | sha256sum | cut -c 1-12).tar.gz
if [ ! -e "$base" ]; then
  download
  unpack "$work/base"
  mkdir -p "$cache"
  find "$cache" -type f -mtime +0 -delete
  epoch=0 pack "$work/base" . | gzip --no-name >"$base.$$"
  mv "$base.$$" "$base"
fi

install -D -m 755 "$binary" "$work/top/usr/bin/atoll"
install -D -m 644 "$repo/LICENSE" "$work/top/usr/share/doc/atoll/copyright"
bash "$repo/scripts/licenses.sh" >"$work/top/usr/share/doc/atoll/third-party-licenses"
pack "$work/top" usr | gzip --no-name >"$work/top.tar.gz"

digest() { sha256sum | cut -d ' ' -f 1; }

# blob adds a file to the image and prints the fields of its descriptor.
blob() {
  local sum
  sum=$(digest <"$2")
  install -D -m 644 "$2" "$work/oci/blobs/sha256/$sum"
  printf '"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s' "$1" "$sum" "$(wc -c <"$2")"
}

cat >"$work/config" <<JSON
{
  "created": "$(date -u -d "@$epoch" +%FT%TZ)", "os": "linux", "architecture": "$arch",
  "config": {
    "Entrypoint": ["/usr/bin/atoll"], "Cmd": ["server"], "Env": ["PATH=/usr/sbin:/usr/bin"],
    "Labels": {"org.opencontainers.image.title": "atoll", "org.opencontainers.image.version": "$version"}
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(zcat "$base" | digest)", "sha256:$(zcat "$work/top.tar.gz" | digest)"]}
}
JSON
cat >"$work/manifest" <<JSON
{
  "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
  "config": {$(blob config.v1+json "$work/config")},
  "layers": [{$(blob layer.v1.tar+gzip "$base")}, {$(blob layer.v1.tar+gzip "$work/top.tar.gz")}]
}
JSON
manifest=$(blob manifest.v1+json "$work/manifest")
cat >"$work/oci/index.json" <<JSON
{
  "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json",
  "manifests": [{
    $manifest, "platform": {"os": "linux", "architecture": "$arch"},
    "annotations": {"io.containerd.image.name": "$name", "org.opencontainers.image.ref.name": "${name##*:}"}
  }]
}
JSON
echo '{"imageLayoutVersion": "1.0.0"}' >"$work/oci/oci-layout"
# Docker reads this file instead, unless it uses containerd's image store.
cat >"$work/oci/manifest.json" <<JSON
[{
  "Config": "blobs/sha256/$(digest <"$work/config")", "RepoTags": ["$name"],
  "Layers": ["blobs/sha256/$(digest <"$base")", "blobs/sha256/$(digest <"$work/top.tar.gz")"]
}]
JSON
mkdir -p "$(dirname "$archive")"
pack "$work/oci" oci-layout index.json manifest.json blobs >"$archive"
echo "$name"
