#!/usr/bin/env bash
# Installs a binary with its unit, mount helpers, man pages, completions and
# samples into $DESTDIR$PREFIX. The packages are made from the same tree.
#
# usage: install.sh BINARY [NATIVE]
#
# NATIVE is a binary that runs on this machine, if BINARY does not.
set -euo pipefail
[ $# -ge 1 ] || { echo "usage: $0 BINARY [NATIVE]" >&2; exit 2; }
binary=$1
native=$(realpath "${2:-$1}")
repo=$(dirname "$0")/..
prefix=${PREFIX:-/usr/local}
prefix=${prefix%/}
if [[ ! $prefix/ =~ ^/[[:alnum:]/._+-]*$ ]]; then
  echo "install: PREFIX=$prefix: want an absolute path of letters, digits and . _ + -, because the systemd unit names it" >&2
  exit 2
fi
root=${DESTDIR:-}$prefix
share=$root/share
umask 022

# A running server keeps the file that it was started from, and no start finds half a file.
install -D -m 755 "$binary" "$root/bin/.atoll.new"
mv -f "$root/bin/.atoll.new" "$root/bin/atoll"

# mount(8) looks for helpers only in /sbin.
helpers=$root/sbin
[ "$prefix" != /usr/local ] || helpers=${DESTDIR:-}/sbin
mkdir -p "$helpers" "$root/lib/systemd/system" "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
for helper in mount.atoll mount.fuse.atoll mount.fuseblk.atoll umount.fuse.atoll; do
  ln -sf "$prefix/bin/atoll" "$helpers/$helper"
done

sed "s|=/usr/bin/atoll |=$prefix/bin/atoll |" "$repo/deploy/systemd/atoll.service" >"$root/lib/systemd/system/atoll.service"
"$native" man "$share/man/man1" >/dev/null
"$native" completion bash >"$share/bash-completion/completions/atoll"
"$native" completion zsh >"$share/zsh/site-functions/_atoll"
"$native" completion fish >"$share/fish/vendor_completions.d/atoll.fish"
install -D -m 644 -t "$share/atoll" "$repo/deploy/packaging/atoll.toml"
install -D -m 644 -t "$share/atoll/prometheus" "$repo"/deploy/prometheus/*
install -D -m 644 -t "$share/atoll/grafana" "$repo"/deploy/grafana/*
install -D -m 644 -t "$share/atoll/shares" "$repo"/deploy/shares/*.{sh,conf}
for unit in "$repo"/deploy/shares/*.service; do
  sed "s| /usr/share/| $prefix/share/|" "$unit" >"$root/lib/systemd/system/${unit##*/}"
done
install -D -m 644 "$repo/LICENSE" "$share/doc/atoll/copyright"

# A restart must use the new unit. It also decides what outlives the server that stops.
if [ -z "${DESTDIR:-}" ] && [ -d /run/systemd/system ] && [ "$(id -u)" = 0 ]; then
  systemctl daemon-reload
fi
