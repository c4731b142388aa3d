#!/usr/bin/env bash
# Runs one share: it takes hold of a medium, and serves it with NFS-Ganesha, Samba or tgt for as long as it has it.
# The units atoll-nfs@, atoll-smb@ and atoll-iscsi@ call this, with the settings in the environment.
#
# usage: share.sh nfs|smb|iscsi NAME
#
# The file of each protocol defines:
#   programs, default_port   what it needs, and where it listens
#   acquire                  returns when no other machine serves the medium
#   held                     fails when the medium is lost, and waits while it cannot be reached
#   start                    starts the server with "spawn"
#   stop                     asks the server to end
#   release                  undoes acquire
set -euo pipefail
here=$(dirname "$(realpath "$0")")
kind=${1:-} name=${2:-}
notify_socket=${NOTIFY_SOCKET:-}
unset NOTIFY_SOCKET # The servers would report that they are ready before the share is.

# refuse ends with the code after which systemd does not try again.
refuse() {
  echo "$kind share $name: $*" >&2
  exit 78
}

fail() {
  echo "$kind share $name: $*" >&2
  exit 1
}

report() {
  echo "$1"
  [ -z "$notify_socket" ] || NOTIFY_SOCKET=$notify_socket systemd-notify --ready --status="$1"
}

# interruptibly runs a command that may wait for long. Bash handles no signal during a command in the foreground.
interruptibly() {
  "$@" &
  waiting=$!
  local code=0
  wait "$waiting" || code=$?
  waiting=
  return $code
}

spawn() {
  "$@" &
  server=$!
}

# render copies a configuration into the share's directory, and replaces each @WORD@ with the variable of that name.
render() {
  local text word
  text=$(<"$here/$1")
  for word in "${@:2}"; do text=${text//"@$word@"/"${!word}"}; done
  printf '%s\n' "$text" >"$dir/$1"
}

# await repeats a check for up to a minute, while the process with the given ID runs.
await() {
  local pid=$1 what=$2 deadline=$((SECONDS + 60))
  until touch "$dir/alive" && "${@:3}"; do
    kill -0 "$pid" 2>/dev/null && ((SECONDS < deadline)) || fail "$what"
    sleep 0.1
  done
}

listens() { [[ $(ss -Hltnp "sport = :$port") == *"pid=$server,"* ]]; }
has_address() { [ -n "$(ip -o address show to "$address")" ]; }

read_settings() {
  local octet='(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])' network program parts
  local ipv4="$octet\\.$octet\\.$octet\\.$octet" networks
  medium=${MEDIUM:-$name} address=${ADDRESS:-127.0.0.1} port=${PORT:-$default_port} interface=${INTERFACE:-}
  router_id=${ROUTER_ID:-${address##*.}} clients=${CLIENTS:-}
  [[ $address =~ ^$ipv4$ && $address != 0.0.0.0 ]] || refuse "ADDRESS=$address: want one IPv4 address"
  [[ $port =~ ^[1-9][0-9]{0,4}$ ]] && ((port < 65536)) || refuse "PORT=$port: want a number from 1 to 65535"
  [[ $address != 127.* ]] || clients=${clients:-127.0.0.0/8}
  read -ra networks <<<"${clients//,/ }"
  ((${#networks[@]} > 0)) || refuse "ADDRESS=$address needs CLIENTS, such as CLIENTS=${address%.*}.0/24"
  for network in "${networks[@]}"; do
    [[ $network =~ ^$ipv4(/([1-9]|[12][0-9]|3[0-2]))?$ ]] || refuse "CLIENTS has $network: want IPv4 addresses or networks"
    # With host bits, Samba would admit the whole network, and tgt nobody.
    IFS=./ read -ra parts <<<"$network/32"
    (((parts[0] << 24 | parts[1] << 16 | parts[2] << 8 | parts[3]) % (1 << (32 - parts[4])) == 0)) ||
      refuse "CLIENTS has $network: want ${network%/*} alone, or the first address of its network"
  done
  clients=${networks[*]%/32} # tgt admits nobody with this prefix.
  if [ -n "$interface" ]; then
    [[ $interface =~ ^[[:alnum:]._-]+$ && $address != 127.* ]] || refuse "INTERFACE=$interface: want a network interface, and an ADDRESS for it"
    [[ $router_id =~ ^[1-9][0-9]{0,2}$ ]] && ((router_id < 256)) || refuse "ROUTER_ID=$router_id: want a number from 1 to 255"
    programs+=(keepalived)
  fi
  for program in "${programs[@]}" ip ss; do
    command -v "$program" >/dev/null || refuse "$program is not installed"
  done
}

# Samba lets several servers listen on one port, and the kernel then divides the connections among them. A share that
# tried again would take the port while the other one restarts.
check_unused() {
  local addresses="\\*|0\\.0\\.0\\.0|$address|\\[::ffff:$address]"
  [[ ! $(ss -Hltn "sport = :$port") =~ \ ($addresses)(%[^:]+)?:$port\  ]] ||
    refuse "another server listens on $address:$port; stop it, or set another ADDRESS or PORT"
  [ -z "$interface" ] || ! has_address || refuse "this machine has ADDRESS=$address already; a floating address must be unused"
}

# Only the machine that holds the medium runs keepalived, so the address never leads to a second server.
take_address() {
  if [ -z "$interface" ]; then
    [[ $address == 127.* ]] || has_address || fail "this machine lacks ADDRESS=$address; a floating address needs INTERFACE"
    return
  fi
  # keepalived disables a check whose program it distrusts, such as one below a symbolic link, and runs on without it.
  shell=$(realpath "$BASH")
  render keepalived.conf address interface router_id shell here dir
  touch "$dir/alive"
  rm -f "$dir"/{keepalived,vrrp}.pid "$dir/checked"
  keepalived --dont-fork --log-console --no-syslog --vrrp --use-file "$dir/keepalived.conf" --pid "$dir/keepalived.pid" --vrrp_pid "$dir/vrrp.pid" 9>&- &
  floater=$!
  await "$floater" "keepalived does not run $shell, and would keep $address without the medium" test -e "$dir/checked"
  await "$floater" "keepalived has not taken $address; does another machine use ROUTER_ID=$router_id?" has_address
}

drop_address() { [ -z "$interface" ] || ! has_address || ip address delete "$address/32" dev "$interface"; }

# A connection that is closed without its address lingers for minutes, and would swallow its client's packets if the address came
# back. Older kernels can destroy it only while its server runs.
drop_connections() { [ -z "$interface" ] || ss --kill --tcp state connected src "$address:$port" >/dev/null 2>&1 || true; }

# The address goes first, so that clients wait and see no server that is shutting down.
finish() {
  set +e
  trap '' TERM INT
  [ -z "$waiting" ] || kill "$waiting"
  [ -z "$floater" ] || { kill "$floater" && wait "$floater"; }
  [ -z "$floater" ] || drop_address
  [ -z "$server" ] || drop_connections
  [ -z "$server" ] || { stop && wait "$server"; }
  release
}

[[ $kind =~ ^(nfs|smb|iscsi)$ && $name =~ ^[[:alnum:]][[:alnum:]._-]*$ ]] ||
  refuse "want nfs, smb or iscsi, and a name of letters, digits and . _ -; set MEDIUM for a medium with another name"
dir=${ATOLL_SHARES_DIR:-/run/atoll-shares}/$kind-$name
server='' floater='' waiting=''
# shellcheck source=/dev/null
source "$here/$kind.sh"
read_settings
mkdir -p "$dir"
trap finish EXIT
trap 'exit 0' TERM INT
# A share that was killed has left its address, which another machine may have taken since.
[ ! -e "$dir/keepalived.pid" ] || drop_address || true
acquire
# Shares of one address start in turn, so that each sees the others. No server may inherit the lock.
exec 8>"${dir%/*}/$address.lock"
interruptibly flock 8
check_unused
take_address 8>&-
start 8>&-
await "$server" "the server does not listen on $address:$port" listens
exec 8>&-
report "serving $medium on $address:$port"
while interruptibly held; do
  touch "$dir/alive"
  kill -0 "$server" && kill -0 "${floater:-$server}" || fail "a server has ended"
  interruptibly sleep 1
done
drop_connections
kill -KILL "$server" # It could only answer with errors.
fail "$medium was restored, unmounted or taken over"
