#!/bin/sh
# Deletes nothing, even for a purge: this machine may hold the last replica of some data.
set -e
case $1 in
remove | purge | 0)
  if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
  fi
  if [ -d /var/lib/atoll ]; then
    echo 'Atoll keeps /var/lib/atoll, /etc/atoll and the data on its disks.'
  fi
  ;;
esac
