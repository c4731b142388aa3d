# shellcheck shell=bash disable=SC2034,SC2154
# An NFS share, for share.sh.

programs=(ganesha.nfsd) default_port=2049 mount_flags=nfs_export
# shellcheck source=/dev/null
source "$here/mount.sh"

squash=${SQUASH:-root} protocols=${PROTOCOLS:-4} access=${ACCESS:-rw} lease=${LEASE:-60}
[[ $squash =~ ^(root|none|all)$ ]] || refuse "SQUASH=$squash: want root, none or all"
[[ $protocols =~ ^(4|3,4)$ ]] || refuse "PROTOCOLS=$protocols: want 4 or 3,4"
[[ $access =~ ^(rw|ro)$ ]] || refuse "ACCESS=$access: want rw or ro"
[[ $lease =~ ^[1-9][0-9]{1,2}$ ]] && ((lease <= 180)) || refuse "LEASE=$lease: want seconds from 10 to 180"

start() {
  local client_list=${clients// /, } grace=$((lease * 3 / 2))
  render ganesha.conf name address port protocols files state client_list squash access lease grace
  spawn ganesha.nfsd -F -f "$dir/ganesha.conf" -p "$dir/ganesha.pid" -L STDERR
}
