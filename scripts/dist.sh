#!/usr/bin/env bash
# Builds what a release ships, into bin/dist. "make dist" runs it, and sets
# VERSION and LDFLAGS. DIST_TARGETS and DIST_FORMATS select a part.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
all_formats='archive deb rpm image wheel proxmox'
read -ra targets <<<"${DIST_TARGETS:-linux-amd64 linux-arm64 darwin-amd64 darwin-arm64 windows-amd64}"
read -ra formats <<<"${DIST_FORMATS:-$all_formats}"
if [[ ! $VERSION =~ ^v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?(\+[0-9A-Za-z.-]+)?$ ]]; then
  echo "dist: VERSION=$VERSION: want a semantic version, such as v1.2.3" >&2
  exit 2
fi
for target in "${targets[@]}"; do
  [[ $target =~ ^(linux|darwin|windows)-(amd64|arm64)$ ]] ||
    { echo "dist: target $target: want linux, darwin or windows, then -amd64 or -arm64" >&2; exit 2; }
done
for format in "${formats[@]}"; do
  [[ " $all_formats " == *" $format "* ]] || { echo "dist: format $format: want some of $all_formats" >&2; exit 2; }
done

number=${VERSION#v}
out=$PWD/bin/dist
native=bin/$($go env GOHOSTOS)-$($go env GOHOSTARCH)/atoll
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --no-show-signature --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH VERSION CGO_ENABLED=0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

wanted() { [[ " ${formats[*]} " == *" $1 "* ]]; }

build() { GOOS=${1%-*} GOARCH=${1#*-} $go build -trimpath -ldflags "$LDFLAGS" -o "bin/$1/" ./cmd/atoll; }

# archive packs a target's binary with the licences.
archive() {
  local name=atoll-$number-$1
  mkdir "$work/$name"
  cp "bin/$1"/atoll* LICENSE "$work/$name"
  GOOS=${1%-*} GOARCH=${1#*-} bash scripts/licenses.sh >"$work/$name/third-party-licenses"
  find "$work/$name" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
  case $1 in
  windows-*) (cd "$work" && TZ=UTC zip -q -X "$out/$name.zip" "$name"/*) ;;
  *) tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -c "$name" | gzip --no-name >"$out/$name.tar.gz" ;;
  esac
  rm -r "${work:?}/$name"
}

rm -rf "$out"
mkdir -p "$out"
build "$(basename "${native%/*}")" # it writes the man pages, the completions and the wheel
for target in "${targets[@]}"; do
  echo "dist: $target"
  build "$target"
  if wanted archive; then archive "$target"; fi
  [ "${target%-*}" = linux ] || continue
  for format in deb rpm; do
    if wanted $format; then bash scripts/package.sh "bin/$target/atoll" "$VERSION" "$out/atoll-$number-$target.$format" "$native"; fi
  done
  if wanted image; then bash scripts/image.sh "bin/$target/atoll" "$out/atoll-$number-$target.oci.tar" ${IMAGE:+"$IMAGE"} >/dev/null; fi
done
images=("$out"/*-linux-*.oci.tar)
if [ ${#images[@]} -gt 1 ]; then bash scripts/image-index.sh "$out/atoll-$number-linux.oci.tar" "${images[@]}"; fi
if wanted proxmox; then
  if command -v dpkg-deb >/dev/null; then
    bash scripts/package-proxmox.sh "$VERSION" "$out/atoll-proxmox-$number.deb"
  else
    echo "dist: the package for Proxmox is left out, because it needs dpkg-deb" >&2
  fi
fi
if wanted wheel; then "$native" python --wheel --dir "$out" >/dev/null; fi
cd "$out"
sha256sum -- * >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
ls -1
