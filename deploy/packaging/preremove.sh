#!/bin/sh
# Stops the server before a removal, which dpkg calls "remove" and rpm "0".
set -e
case $1 in
remove | 0)
  # A share would mount or attach its medium again.
  if [ -d /run/systemd/system ]; then
    shares=$(systemctl list-units --plain --no-legend --state=active,activating 'atoll-nfs@*' 'atoll-smb@*' 'atoll-iscsi@*' | cut -d ' ' -f 1)
    if [ -n "$shares" ]; then
      printf 'Atoll runs shares on this machine:\n%s\nRun "systemctl disable --now UNIT" for each first.\n' "$shares" >&2
      exit 1
    fi
  fi
  # Without a server these would hang and lose unflushed writes, and no program would be left to end them.
  used=$(
    grep -sE ' fuse(blk)?\.atoll ' /proc/self/mounts | cut -d ' ' -f 2
    for record in /run/atoll/attach/*.json; do
      [ ! -e "$record" ] || basename "$record" .json | tr % /
    done
  )
  if [ -n "$used" ]; then
    printf 'Atoll is in use on this machine:\n%s\nRun "atoll umount DIR" and "atoll volume detach NAME" first.\n' "$used" >&2
    exit 1
  fi
  if [ -d /run/systemd/system ]; then
    systemctl stop atoll.service
  fi
  if command -v systemctl >/dev/null; then
    systemctl disable --quiet atoll.service || true
  fi
  ;;
esac
