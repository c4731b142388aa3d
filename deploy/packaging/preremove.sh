#!/bin/sh
# Stops the server before a removal, which dpkg calls "remove" and rpm "0".
set -e
case $1 in
remove | 0)
  if [ -d /run/systemd/system ]; then
    systemctl stop atoll.service
  fi
  if command -v systemctl >/dev/null; then
    systemctl disable --quiet atoll.service || true
  fi
  ;;
esac
