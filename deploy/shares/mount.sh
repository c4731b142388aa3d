# shellcheck shell=bash disable=SC2034,SC2154
# NFS and SMB shares mount their file system, and hold a lock in it. Another machine gets that lock only when Atoll has
# given up this mount. By then its other locks are gone too, and none of its writes can arrive any more.

files=$dir/files
state=$files/.atoll-$kind
mounted=

acquire() {
  # Nobody may enter the directory underneath.
  mkdir -m 0 "$files" 2>/dev/null || true
  interruptibly atoll mount --quiet --flags "$mount_flags" -- "$medium" "$files"
  mounted=yes
  [ -d "$state" ] || mkdir -m 700 "$state" || [ -d "$state" ]
  # A client that may write to the top directory could have put its own links there.
  [[ ! -L $state && $(stat -c %u:%a "$state") == 0:700 ]] || fail "$state must be a directory of root with mode 700"
  exec 9>>"$state/lock"
  if ! flock --nonblock 9; then
    report "standing by: another machine serves $medium"
    interruptibly flock 9
  fi
  held && mountpoint -q "$files" || fail "$medium was restored or unmounted"
}

held() { [ /dev/fd/9 -ef "$state/lock" ]; }

stop() { kill "$server" 2>/dev/null; }

release() {
  exec 9>&-
  [ -z "$mounted" ] || atoll umount --quiet "$files" || atoll umount --quiet --force "$files"
}
