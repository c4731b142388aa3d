# shellcheck shell=bash
# The first process of a test host sources this, in new namespaces. It then builds a root, and calls boot in it.

[ $$ = 1 ] || { echo "$0: not in a PID namespace of its own" >&2; exit 1; }
mount --make-rprivate /

boot() {
  # The machine's kernel settings are read-only.
  mount -t proc proc proc
  mount --bind -o ro proc/sys proc/sys
  mount -t sysfs -o ro sysfs sys
  mount -t cgroup2 cgroup2 sys/fs/cgroup
  mount -t tmpfs -o mode=755 tmpfs dev
  cp -a /dev/{null,zero,full,random,urandom,tty,fuse,loop-control} dev
  minors=$(($(cat /sys/module/loop/parameters/max_part) + 1))
  for i in {0..127}; do mknod -m 600 "dev/loop$i" b 7 $((i * minors)); done

  mkdir -p old
  pivot_root . old
  umount --lazy /old
  exec env -i container=atoll-test /usr/bin/setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio /lib/systemd/systemd --unit=multi-user.target
}
