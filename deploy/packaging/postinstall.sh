#!/bin/sh
# Starts nothing: a first start without settings would create a cluster of its
# own. Restarts nothing either: servers must restart one at a time.
set -e
# Members of this group need no login on loopback.
getent group atoll >/dev/null || groupadd --system atoll || true
[ -d /run/systemd/system ] && [ "${1:-}" != abort-remove ] || exit 0
systemctl daemon-reload || true
if systemctl is-active --quiet atoll.service; then
  echo 'The Atoll server still runs the previous binary. When the cluster is healthy: systemctl restart atoll'
fi
