#!/usr/bin/env bash
# Usage: sandbox.sh LOGS COMMAND...
# Runs COMMAND as process 1 of new PID, network, UTS, IPC and cgroup namespaces, with a read-only
# root, and removes what it leaves: processes, mounts, loop devices and cgroups. The directory
# LOGS stays writable, and $SANDBOX is a directory in memory. The kernel may load modules by itself:
# veth, bridge, nf_tables, overlay and those of file systems.
set -euo pipefail

# supervise runs in a session and a mount namespace of its own. It gets SIGTERM when its
# parent dies, so it cleans up even after a SIGKILL.
supervise() {
  local logs=$1 dir
  shift
  mount --bind "$logs" "$logs"
  for dir in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 sandbox $dir; done
  [ ! -d /lib/modules ] || mount -t tmpfs sandbox /lib/modules # or the driver would load nbd
  mount -o remount,bind,ro /
  mount -o remount,bind,ro /dev
  SANDBOX=$(mktemp -d /run/atoll-k8s.XXXXXX)
  export SANDBOX LOGS=$logs
  # Process 1 covers these two with its own.
  mkdir "$SANDBOX"/host-{proc,cgroup}
  mount -t proc proc "$SANDBOX/host-proc"
  mount --rbind /sys/fs/cgroup "$SANDBOX/host-cgroup"
  mount --make-rshared /

  cgroups=() child=
  trap clean_up EXIT
  trap 'exit 143' TERM
  make_cgroups
  (
    for dir in "${cgroups[@]}"; do echo $BASHPID >"$dir/cgroup.procs"; done
    exec unshare --pid --net --uts --ipc --cgroup --kill-child bash "$0" --init "$@"
  ) <&0 &
  child=$!
  wait $child
}

# hierarchies prints the directory below /sys/fs/cgroup, the controllers and this process's
# cgroup, for each hierarchy.
hierarchies() {
  local controllers path
  while IFS=: read -r _ controllers path; do
    if [ -n "$controllers" ]; then
      echo "${controllers#name=} $controllers $path"
    elif [ -e "$SANDBOX/host-cgroup/unified" ]; then
      echo "unified - $path"
    fi
  done </proc/self/cgroup
}

# make_cgroups makes a cgroup below ours in each hierarchy, for all that the sandbox makes.
make_cgroups() {
  local name path dir file
  while read -r name _ path; do
    dir=$SANDBOX/host-cgroup/$name$path/${SANDBOX##*/}
    mkdir "$dir"
    cgroups+=("$dir")
    for file in cpuset.cpus cpuset.mems; do
      [ ! -e "$dir/$file" ] || cat "$dir/../$file" >"$dir/$file"
    done
  done < <(hierarchies)
}

# clean_up relies on this process keeping the mounts. If a FUSE server were their last user, its
# exit would flush a file system to itself, and never end.
clean_up() {
  local status=$? source target dir
  set +e
  trap '' TERM PIPE
  [ -z "$child" ] || { kill -KILL "$child" && wait "$child"; } 2>/dev/null
  # A writer to a frozen file system cannot be killed.
  while read -r source target _; do
    [[ $source =~ ^/dev/(loop|nbd) && $target == "$SANDBOX"/* ]] && fsfreeze --unfreeze "$target" 2>/dev/null
  done <"$SANDBOX/host-proc/self/mounts"
  for dir in "${cgroups[@]}"; do
    for _ in {1..600}; do
      find "$dir" -depth -type d -exec rmdir {} + 2>/dev/null
      [ -e "$dir" ] || continue 2
      sleep 0.1
    done
    echo "processes are left in the cgroup ${dir#"$SANDBOX"/host-cgroup/}" >&2
    status=1
  done
  detach_loops "$SANDBOX/*"
  exit $status
}

# detach_loops detaches the loop devices whose file matches a pattern, and first those on top of them.
detach_loops() {
  local device
  for device in /sys/block/loop*; do
    # shellcheck disable=SC2053 # it is a pattern
    [[ $(cat "$device/loop/backing_file" 2>/dev/null) == $1 ]] || continue
    detach_loops "/dev/${device##*/}"
    losetup --detach "/dev/${device##*/}"
  done
}

# init is process 1.
init() {
  local name controllers setting
  mount -t proc proc /proc
  mount -t sysfs sysfs /sys
  mount -t fusectl fusectl /sys/fs/fuse/connections
  mount -t tmpfs cgroup /sys/fs/cgroup
  while read -r name controllers _; do
    mkdir "/sys/fs/cgroup/$name"
    case $controllers in
    -) mount -t cgroup2 cgroup2 "/sys/fs/cgroup/$name" ;;
    name=*) mount -t cgroup -o "none,$controllers" cgroup "/sys/fs/cgroup/$name" ;;
    *) mount -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/$name" ;;
    esac
  done < <(hierarchies)
  hostname node1

  # Only the network's settings are this namespace's own.
  mount --bind /proc/sys /proc/sys
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,ro /proc/sys
  # kubelet insists on these values, so it is shown files that have them.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=$(mktemp -p "$SANDBOX")
    echo "${setting#*=}" >"$name"
    mount --bind "$name" "/proc/sys/${setting%=*}"
  done
  exec "$@"
}

case $1 in
--supervise) supervise "${@:2}" ;;
--init) init "${@:2}" ;;
*)
  # With cgroup v2 alone, containers need controllers that only a change outside could delegate.
  [ -d /sys/fs/cgroup/memory ] || { echo "the sandbox needs cgroup v1, as in /sys/fs/cgroup/memory" >&2; exit 1; }
  setpriv --pdeathsig TERM setsid unshare --mount --propagation private bash "$0" --supervise "$@" <&0 &
  supervisor=$!
  trap 'kill $supervisor; wait $supervisor; exit 130' INT TERM HUP
  wait $supervisor
  ;;
esac
