#!/usr/bin/env bash
# Usage: scripts/measure-compression.sh DIRECTORY...
# Puts each directory into an ext4 image, and prints what Atoll and Btrfs with zstd save of that image's blocks
# that are not zero. It needs root, bin/atoll, jq, btrfs-progs and btrfs-compsize.
set -euo pipefail

work=$(mktemp -d)
server=
finish() {
	if [ -n "$server" ]; then
		kill "$server"
		wait "$server" || true
	fi
	! mountpoint -q "$work/btrfs" || umount "$work/btrfs"
	rm -rf "$work"
}
trap finish EXIT

atoll() { bin/atoll --server "unix:$work/data/api.sock" "$@"; }
bin/atoll server --data "$work/data" --listen "127.0.0.1:${PORT:-17400}" --nbd none --redis none --spare 0 2>"$work/log" &
server=$!
timeout 60 bash -c "until bin/atoll --server 'unix:$work/data/api.sock' status >/dev/null 2>&1; do sleep 1; done"

mkdir "$work/btrfs"
truncate -s 16G "$work/btrfs.img"
mkfs.btrfs -q "$work/btrfs.img" >/dev/null
mount -o loop,compress=zstd "$work/btrfs.img" "$work/btrfs"

for dir in "$@"; do
	mke2fs -q -t ext4 -b 4096 -d "$dir" "$work/image" $(($(du -sk "$dir" | cut -f1) * 3 / 2 + 65536))k >/dev/null
	cp --sparse=always "$work/image" "$work/btrfs/image"
	sync -f "$work/btrfs"
	read -r btrfs plain < <(compsize -b "$work/btrfs/image" | awk '$1 == "TOTAL" { print $3, $4 }')

	atoll volume import "$work/image" image --compress >/dev/null
	stored=
	for _ in $(seq 120); do # The last segment is sealed after 30 idle seconds, and a 64th part may stay as it is.
		sleep 5
		stored=$(atoll info image -o json | jq '.compression | map_values(tonumber) |
			select((.waitingBytes // 0) * 32 < (.plainBytes // 0) + (.skippedBytes // 0)) |
			(.storedBytes // 0) + (.waitingBytes // 0) + (.skippedBytes // 0)')
		[ -z "$stored" ] || break
	done
	atoll volume export image - | cmp - "$work/image"
	awk -v d="$dir" -v p="$plain" -v a="${stored:?the image was not compressed}" -v b="$btrfs" \
		'BEGIN { printf "%s: %.0f MiB; Atoll saves %.1f %%, Btrfs %.1f %%\n", d, p / 2^20, 100 * (1 - a / p), 100 * (1 - b / p) }'
	atoll info image | grep compression
	atoll volume rm image --now --yes >/dev/null
	rm "$work/image" "$work/btrfs/image"
done
