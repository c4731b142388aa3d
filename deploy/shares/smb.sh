# shellcheck shell=bash disable=SC2034,SC2154
# An SMB share, for share.sh.

programs=(smbd) default_port=445 mount_flags=gmt_versions
# shellcheck source=/dev/null
source "$here/mount.sh"

[[ ! ${name,,} =~ ^(globals?|homes|printers)$ ]] || refuse "Samba reserves this name; choose another, and set MEDIUM=$name"

start() {
  render smb.conf name address port clients dir files
  mkdir -p "$dir"/{lock,state,cache,rpc}
  rm -f "$dir/smbd.pid"
  # smbd signals its whole process group when it ends, and so makes one of its own.
  spawn smbd --foreground --debug-stdout --configfile "$dir/smb.conf"
}
