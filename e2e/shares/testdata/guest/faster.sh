# shellcheck shell=bash disable=SC2048,SC2086,SC2154
# An emulated processor starts processes slowly. These replace three of pjdfstest's helpers, and start as few as they can.

expect() {
  local want="$1" got
  shift
  got=$(exec $fstest $* 2>/dev/null)
  got=${got##*$'\n'}
  if [ "$got" = "$want" ] || echo "$got" | grep -Eq "^$want\$"; then
    test_check true
  else
    printf '%.200s: want %s, got %s: ' "$*" "$want" "$got"
    test_check
  fi
}

namegen_len() {
  local name='' id
  while [ ${#name} -lt "$1" ]; do
    read -r id </proc/sys/kernel/random/uuid
    name=$name${id//-/}
  done
  printf "%.$1s" "$name"
}

namegen() { printf pjdfstest_ && namegen_len 32; }
