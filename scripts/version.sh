#!/usr/bin/env bash
# Prints the semantic version of the checkout, as Go names it: the commit's tag,
# or else a pseudo-version that follows the newest earlier tag. Uncommitted
# changes add "+dirty".
set -euo pipefail
cd "$(dirname "$0")/.."
if [ ! -e .git ] || ! commit=$(git rev-parse --verify --quiet HEAD); then
  echo v0.0.0-dev
  exit
fi

# newest_tag prints the highest version among the tags that its arguments select.
newest_tag() {
  git -c versionsort.suffix=- tag --sort=version:refname "$@" |
    { grep -E '^v[01]\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$' || true; } | tail -n 1
}

version=$(newest_tag --points-at HEAD)
if [ -z "$version" ]; then
  base=$(newest_tag --merged HEAD)
  stamp=$(TZ=UTC git log -1 --no-show-signature --date=format-local:%Y%m%d%H%M%S --format=%cd)-${commit:0:12}
  case $base in
  '') version=v0.0.0-$stamp ;;
  *-*) version=$base.0.$stamp ;;
  *) version=${base%.*}.$((${base##*.} + 1))-0.$stamp ;;
  esac
fi
[ -z "$(git status --porcelain --untracked-files=no)" ] || version+=+dirty
echo "$version"
