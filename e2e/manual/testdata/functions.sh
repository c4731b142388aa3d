# shellcheck shell=bash
# Every shell of a page reads these functions. WORK is the page's directory, which all its machines see.

# await COMMAND repeats a command until it succeeds, for at most 90 seconds.
await() {
  local end=$((SECONDS + 90)) output pause=1
  until output=$(eval "$*" 2>&1); do
    ((SECONDS < end)) || { printf 'still fails: %s\n%s\n' "$*" "$output"; return 1; }
    sleep 0.$((pause < 8 ? pause++ : pause))
  done
}

# Machines

# own_directories NAME gives this mount namespace empty directories where a server and its operator write.
own_directories() {
  local dir
  for dir in /var/lib /var/log /var/cache /run /mnt /srv /root; do
    mkdir -p "$WORK/$1$dir" && mount -n --bind "$WORK/$1$dir" $dir || return
  done
}

# first_machine NAME N puts the page's own machine on a network, at 10.0.0.N.
first_machine() {
  hostname "$1" && mkdir -p /etc/atoll /mnt/{a,b} && echo "10.0.0.$2 $1" >>/etc/hosts &&
    ip link add lan type bridge && ip address add "10.0.0.$2/24" dev lan && ip link set lan address 02:00:00:00:00:01 up
}

# machine NAME N adds an empty machine at 10.0.0.N.
machine() {
  unshare --mount --net --uts sleep infinity >/dev/null 2>&1 3>&- &
  await "grep -qx sleep /proc/$!/comm" && echo $! | tee "$WORK/machines/$1" >"$WORK/machines/10.0.0.$2" &&
    echo "10.0.0.$2 $1" >>/etc/hosts &&
    ip link add "$1" type veth peer name eth0 netns $! && ip link set "$1" master lan up &&
    on "$1" "hostname $1 && own_directories $1 && mkdir /mnt/{a,b} $WORK/$1/atoll && mount -n --bind $WORK/$1/atoll /etc/atoll &&
      ip link set lo up && ip address add 10.0.0.$2/24 dev eth0 && ip link set eth0 up"
}

# on MACHINE COMMAND runs a command line on the machine of that name or address.
on() {
  if [ -e "$WORK/machines/$1" ]; then
    nsenter --target "$(<"$WORK/machines/$1")" --mount --net --uts bash -o pipefail -c "cd; ${*:2}"
  elif [ "$1" = "$(hostname)" ] || grep -qx "$1 $(hostname)" /etc/hosts; then
    eval "${*:2}"
  else
    echo "there is no machine $1"
    return 1
  fi
}

# Servers

# serve FLAGS starts a server, waits until it serves, and leaves its process ID in $!.
serve() {
  local log name data=/var/lib/atoll
  log=$(mktemp "$WORK/server-$(hostname)-XXXX.log")
  atoll server "$@" >"$log" 2>&1 3>&- &
  [[ " $* " =~ " --data "([^ ]+) ]] && data=${BASH_REMATCH[1]}
  mkdir "$WORK/servers/$!" && ln -s "$log" "$WORK/servers/$!/log" && hostname >"$WORK/servers/$!/host" && echo "$data" >"$WORK/servers/$!/data"
  {
    for name in "${!ATOLL_@}"; do printf '%s=%q ' "$name" "${!name}"; done
    echo "serve ${*@Q}"
  } >"$WORK/servers/$!/start"
  until grep -q 'server ready' "$log"; do
    kill -0 $! 2>/dev/null || { tail -n 5 "$log"; return 1; }
    sleep 0.1
  done
}

# running [HOST...] prints the process IDs of the servers on some machines, or on all.
running() {
  local dir
  for dir in "$WORK"/servers/*; do
    if kill -0 "${dir##*/}" 2>/dev/null && [[ $# = 0 || " $* " = *" $(<"$dir/host") "* ]]; then echo "${dir##*/}"; fi
  done | sort -n
}

# stop [HOST...] stops the servers of some machines, or all, at once. Each must stop cleanly.
stop() {
  local pids pid
  mapfile -t pids < <(running "$@")
  for pid in "${pids[@]}"; do kill "$pid"; done
  for pid in "${pids[@]}"; do
    await "! kill -0 $pid" || return
    grep -Eq 'server stopped.*(<nil>|null)' "$WORK/servers/$pid/log" || { tail -n 5 "$WORK/servers/$pid/log"; return 1; }
  done
}

# crash [HOST...] kills the servers of some machines, or all.
crash() {
  local pid
  for pid in $(running "$@"); do kill -KILL "$pid" && await "! kill -0 $pid" || return; done
}

# together COMMAND... runs command lines at once, as servers that need a quorum must start.
together() {
  local line pid pids=()
  for line in "$@"; do
    eval "$line" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || return; done
}

# add_server N FLAGS adds the machine hostN, whose server has one disk, to host1's cluster.
add_server() {
  machine "host$1" "$1" && on "host$1" atoll setup --listen "10.0.0.$1" --disk /mnt/a --join 10.0.0.1 --token "$(atoll token create -q)" "${@:2}"
}

# cluster N makes a cluster of host1, which is the page's own machine, to hostN.
cluster() {
  local i
  first_machine host1 1 && atoll setup --listen 10.0.0.1 --disk /mnt/a || return
  for i in $(seq 2 "$1"); do add_server "$i" || return; done
  healthy
}

# certify NAME DIR ALTERNATIVE_NAMES makes DIR/NAME.pem and .key, signed by DIR/ca.pem, which it makes if necessary.
certify() {
  local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90)
  mkdir -p "$2" && { [ -e "$2/ca.pem" ] || "${new[@]}" -subj /CN=authority -keyout "$2/ca.key" -out "$2/ca.pem"; } &&
    "${new[@]}" -subj "/CN=$1" -CA "$2/ca.pem" -CAkey "$2/ca.key" -addext "subjectAltName=$3" -addext basicConstraints=CA:FALSE \
      -keyout "$2/$1.key" -out "$2/$1.pem"
} 2>/dev/null

# empty_etcd FLAGS starts an empty etcd at 10.0.0.7 to 10.0.0.9 in place of any earlier one. Its CA is /srv/etcd/ca.pem.
empty_etcd() {
  local i urls=https://10.0.0.7:2379,https://10.0.0.8:2379,https://10.0.0.9:2379
  if [ -e /srv/etcd/pid ]; then
    kill -KILL "$(</srv/etcd/pid)" && await "! kill -0 $(</srv/etcd/pid)" && rm -r /srv/etcd/data || return
  else
    for i in 7 8 9; do ip address add "10.0.0.$i/32" dev lo || return; done
    certify server /srv/etcd IP:10.0.0.7,IP:10.0.0.8,IP:10.0.0.9 && certify client /srv/etcd DNS:client || return
  fi
  etcd --data-dir /srv/etcd/data --listen-client-urls $urls --advertise-client-urls $urls --bcrypt-cost 4 \
    --cert-file /srv/etcd/server.pem --key-file /srv/etcd/server.key "$@" >"$WORK/server-etcd.log" 2>&1 3>&- &
  echo $! >/srv/etcd/pid
  await etcdctl endpoint health
}

etcdctl() { command etcdctl --endpoints https://10.0.0.7:2379 --cacert /srv/etcd/ca.pem --cert /srv/etcd/client.pem --key /srv/etcd/client.key "$@"; }

# old_minio starts a MinIO at port 9100, as mc's alias "old", with two keys and the bucket "site".
old_minio() {
  local key
  export MINIO_UPDATE=off MC_UPDATE=off MC_HOST_old=http://admin:admin-secret@127.0.0.1:9100
  MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD=admin-secret MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off MINIO_CI_CD=on \
    minio server --quiet --address 127.0.0.1:9100 /srv/minio >"$WORK/server-minio.log" 2>&1 3>&- &
  printf '%s\n' AWS_ACCESS_KEY_ID=shop-app AWS_SECRET_ACCESS_KEY=shop/secret+1 >shop.env
  await curl -fs http://127.0.0.1:9100/minio/health/cluster && await mc admin user add old shop-app shop/secret+1 &&
    mc admin policy attach old readwrite --user shop-app &&
    mc admin user svcacct add old shop-app --access-key REPORTS01 --secret-key reports-secret &&
    old_request PUT '' && mc anonymous set download old/site/pub && mc ilm rule add --expire-days 30 --prefix tmp/ old/site || return
  for key in .trash/note.md full/ report report/2026 edited.txt deleted.txt; do old_request PUT $key -d old || return; done
  head -c 17M /dev/urandom >'größe 1+1' && mc cp -q --tags a=b --attr k=v 'größe 1+1' old/site/ &&
    echo text | gzip | old_request PUT pub/page --data-binary @- -H 'Content-Type: text/html' -H 'Content-Encoding: gzip' \
      -H 'Cache-Control: max-age=60' -H 'Content-Disposition: inline' -H 'x-amz-meta-author: ann' -H 'x-amz-tagging: team=web'
}

# old_request METHOD KEY FLAGS sends a request to MinIO's bucket with curl.
old_request() {
  curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u admin:admin-secret -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X "$1" "${@:3}" "http://127.0.0.1:9100/site/$2"
}

# Checks

# moved_whole checks what a comparison of old_minio's bucket with its copy leaves out.
moved_whole() {
  local side
  for side in old new; do
    { mc stat --json $side/site/{pub/page,'größe 1+1'} && mc tag list -r --json $side/site; } |
      jq -Sc '.metadata // .tagset // empty' >$side.json || return
  done
  diff old.json new.json && grep -q '"team":"web"' new.json && grep -q max-age new.json &&
    [ "$(curl -fsS --compressed http://127.0.0.1:9000/site/pub/page)" = text ] &&
    curl -fsS -o /dev/null -D - -H 'Origin: https://shop.example' http://127.0.0.1:9000/site/pub/page | grep -qi access-control-allow-origin &&
    [ "$(MC_HOST_reader=http://REPORTS01:reports-secret@127.0.0.1:9000 mc cat reader/site/report/2026)" = old ] &&
    [[ $(atoll events --object site) = *'make bucket public: site, by shop from 127.0.0.1:'*'after 30d'* ]] &&
    [[ $(atoll info site) = *public* && $(atoll ls) = *public* && $(atoll fs ls) = *public* ]]
}

# status_is FILTER tests the cluster's status with jq, and prints its problems if that fails.
status_is() {
  local status
  status=$(atoll status -o json) || return
  jq -e "$1" <<<"$status" >/dev/null || { jq -c '.health, .problems[]' <<<"$status"; return 1; }
}

healthy() { await "status_is '.health == \"healthy\" and .nodesUp == .nodesTotal'"; }

# problem CODE waits until the cluster has that problem.
problem() { await "status_is 'any(.problems[]; .code == \"$1\")'"; }

# seed stores data that the cluster must keep from now on, unless it has been given them before.
seed() {
  local mark
  mark=$WORK/seeded-$(atoll status -o json | jq -r .clusterId) || return
  [ -e "$WORK/seed" ] || head -c 1M /dev/urandom >"$WORK/seed"
  [ -e "$mark" ] || atoll info seed >/dev/null 2>&1 || { atoll fs create seed && atoll cp "$WORK/seed" seed:/data; } && touch "$mark"
}

# intact waits for health, reads the seed, and writes.
intact() { healthy && await "atoll fs cat seed:/data | cmp - $WORK/seed" && date | atoll cp - "seed:/$SRANDOM"; }

media() { atoll ls -r -o jsonl | jq -r .path; }

# at_server PID COMMAND runs a command line as root at a server.
at_server() { on "$(<"$WORK/servers/$1/host")" "(export ATOLL_SERVER=unix:$(<"$WORK/servers/$1/data")/api.sock; ${*:2})"; }

# restart_all stops all servers and starts them as they were started. Each cluster must come back whole.
restart_all() {
  local pid id starts=()
  unset ATOLL_SERVER ATOLL_USER ATOLL_PASSWORD ATOLL_CA_FILE
  [ -n "$(running)" ] || { echo "no server runs at the end of the page"; return 1; }
  for pid in $(running); do
    id=$(at_server "$pid" 'atoll status -o json | jq -r .clusterId') || return
    [ -e "$WORK/media-$id" ] || at_server "$pid" "seed && media >$WORK/media-$id" || return
    starts+=("on $(<"$WORK/servers/$pid/host") $(printf %q "$(<"$WORK/servers/$pid/start")")")
  done
  stop && together "${starts[@]}" || return
  for pid in $(running); do
    id=$(at_server "$pid" 'intact && atoll status -o json | jq -r .clusterId') || { echo "$id"; return 1; }
    id=${id##*$'\n'}
    [ -e "$WORK/verified-$id" ] || at_server "$pid" "media | diff $WORK/media-$id - && grep -qx seed $WORK/media-$id && atoll verify" || return
    touch "$WORK/verified-$id"
  done
}

# Stand-ins for the operating system. "make test-dist" uses the real one.

sudo() { "$@"; }
ssh() { on "$@"; }
reboot() { systemctl restart atoll; }
apt() { ln -sf "$PROGRAMS/atoll" "$WORK/bin/atoll"; }
journalctl() { cat "$WORK/server-$(hostname)"-*.log; }

systemctl() {
  case $1 in
  show) echo loaded ;;
  enable) ;;
  start) [ -n "$(running "$(hostname)")" ] || serve ;;
  stop) stop "$(hostname)" ;;
  restart) stop "$(hostname)" && serve ;;
  *) return 1 ;;
  esac
}
