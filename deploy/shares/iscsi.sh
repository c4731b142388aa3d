# shellcheck shell=bash disable=SC2034,SC2154
# An iSCSI share, for share.sh. The exclusive attachment keeps a second machine from serving the volume.

programs=(tgtd tgtadm) default_port=3260 device=
export TGT_IPC_SOCKET=$dir/control

chap_user=${CHAP_USER:-} chap_secret=${CHAP_SECRET:-}
unset CHAP_SECRET
# Some initiators take a secret of no other length.
[[ -z $chap_user$chap_secret || $chap_user =~ ^[[:alnum:].:_-]{1,223}$ && $chap_secret =~ ^[[:alnum:]]{12,16}$ ]] ||
  refuse "want both CHAP_USER, of letters, digits and . : _ -, and CHAP_SECRET, of 12 to 16 letters and digits"

# tgt cannot tell local users apart, so on loopback without a login the kernel admits only root.
root_only=
[[ -n $chap_user || ${ADDRESS:-127.0.0.1} != 127.* ]] || root_only=atoll-iscsi-$name programs+=(nft)

admit_only_root() {
  [ -z "$root_only" ] || nft -f - <<END
add table ip $root_only
add chain ip $root_only out { type filter hook output priority 0; }
flush chain ip $root_only out
add rule ip $root_only out ip daddr $address tcp dport $port meta skuid != 0 reject with tcp reset
END
}

attach() { atoll volume attach --quiet --exclusive --output json -- "$medium" >"$dir/attachment.json"; }

acquire() {
  if ! interruptibly attach; then
    [ -n "$interface" ] && atoll volume info -- "$medium" >/dev/null || exit 1
    report "standing by: $medium cannot be attached"
    until interruptibly attach 2>/dev/null; do interruptibly sleep 2; done
  fi
  device=$(sed -n 's|.*"device": *"\(/dev/[^"]*\)".*|\1|p' "$dir/attachment.json")
}

held() {
  # A firewall may flush all tables when it is reloaded.
  [ -z "$root_only" ] || nft list table ip "$root_only" &>/dev/null || admit_only_root || return
  dd if="$device" of=/dev/null iflag=direct bs=4096 count=1 status=none
}

admin() { tgtadm --lld iscsi "$@"; }
answers() { admin --mode system --op show >/dev/null 2>&1; }

start() {
  local target=${name,,} serial client
  # Initiators recognize a disk by its serial number, so every machine must give the same.
  serial=$(atoll volume info --output json -- "$medium" | sed -n 's/^  "id": *"\([^"]*\)".*/\1/p')
  [ -n "$serial" ] || fail "$medium has no ID"
  admit_only_root || fail "nftables cannot keep other local users out; set CHAP_USER and CHAP_SECRET instead"
  # The portal comes last, since initiators give up on a target that they do not find. Without any, tgtd would listen everywhere.
  spawn tgtd --foreground --iscsi portal=127.0.0.1:0
  await "$server" "tgtd has not started" answers
  admin --mode portal --op delete --param "portal=$(admin --mode portal --op show | sed -n 's/^Portal: \(.*\),.*/\1/p')"
  admin --mode target --op new --tid 1 --targetname "iqn.2026-01.io.github.atollstore:${target//_/-}"
  # Initiators do not send a write again after they reconnect, so each must be durable when it is answered.
  # With direct I/O, tgt's VERIFY and ORWRITE fail.
  admin --mode logicalunit --op new --tid 1 --lun 1 --backing-store "$device" --bstype rdwr --bsoflags sync
  admin --mode logicalunit --op update --tid 1 --lun 1 --params "vendor_id=Atoll,product_id=volume,scsi_id=$serial,scsi_sn=$serial,thin_provisioning=1"
  if [ -n "$chap_user" ]; then
    admin --mode account --op new --user "$chap_user" --password "$chap_secret"
    admin --mode account --op bind --tid 1 --user "$chap_user"
  fi
  for client in $clients; do admin --mode target --op bind --tid 1 --initiator-address "$client"; done
  admin --mode portal --op new --param "portal=$address:$port"
}

# tgtd ignores SIGTERM, and has nothing to save.
stop() { kill -KILL "$server" 2>/dev/null; }

release() {
  [ -n "$device" ] || return 0
  [ -z "$root_only" ] || nft delete table ip "$root_only"
  atoll volume detach --quiet -- "$medium" || atoll volume detach --quiet --force -- "$medium"
}
