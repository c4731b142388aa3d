#!/bin/sh
# Tells keepalived whether a share has reached its medium in the last 15 seconds. It only looks at the time of a local file,
# because keepalived cannot kill a process that waits for a mount.
: >"${1%/*}/checked"
[ -n "$(find "$1" -newermt '15 seconds ago')" ]
