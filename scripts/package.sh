#!/usr/bin/env bash
# Makes a .deb or an .rpm of a Linux binary, with nfpm.
#
# usage: package.sh BINARY VERSION FILE [NATIVE]
#
# FILE's extension chooses the format. NATIVE is a binary that runs on this
# machine, if BINARY does not.
set -euo pipefail
[ $# -ge 3 ] || { echo "usage: $0 BINARY VERSION FILE [NATIVE]" >&2; exit 2; }
binary=$1 version=$2 file=$(realpath -m "$3") native=${4:-$1}
repo=$(realpath "$(dirname "$0")/..")
go=${GO:-go}

# nfpm needs more modules than Atoll does, so it stays out of go.mod.
nfpm_version=v2.49.2
nfpm=${NFPM:-${XDG_CACHE_HOME:-$HOME/.cache}/atoll/nfpm-$nfpm_version/nfpm}
if [ -z "${NFPM:-}" ] && [ ! -x "$nfpm" ]; then
  GOBIN=${nfpm%/*} CGO_ENABLED=0 $go install "github.com/goreleaser/nfpm/v2/cmd/nfpm@$nfpm_version"
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
DESTDIR=$work PREFIX=/usr bash "$repo/scripts/install.sh" "$binary" "$native"
gzip -9 --no-name "$work"/usr/share/man/man1/*
bash "$repo/scripts/licenses.sh" >"$work/usr/share/doc/atoll/third-party-licenses"
cp "$repo"/deploy/packaging/{nfpm.yaml,*.sh} "$work"

# To dpkg and rpm, "~" marks a prerelease and "-" begins the package's own revision.
version=${version#v}
version=${version/-/\~}
PACKAGE_VERSION=${version//-/.}
PACKAGE_ARCH=$($go version -m "$binary" | sed -n 's/.*\tGOARCH=//p')
export PACKAGE_VERSION PACKAGE_ARCH
mkdir -p "${file%/*}"
cd "$work"
"$nfpm" package --packager "${file##*.}" --target "$file" >/dev/null
