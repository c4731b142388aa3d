//go:build linux

package cli

import (
	"strings"
	"testing"
)

func TestHelperArgs(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"photos /mnt/p", "mount --quiet -- photos /mnt/p"},
		{"photos /mnt/p -o rw,_netdev,x-systemd.automount", "mount --quiet -- photos /mnt/p"},
		{"photos@monday:/a /mnt/p -sn -o ro,nosuid,noexec,server=unix:/x -t atoll", "mount --quiet --read-only --server unix:/x --flags nosuid,noexec -- photos@monday:/a /mnt/p"},
		{"photos /mnt/p -o remount,ro,relatime,user_id=0,allow_other,max_read=4096", "mount --quiet --remount --read-only --flags relatime -- photos /mnt/p"},
		{"photos /mnt/p -o server=https://a:1,token-file=/etc/atoll/token,_netdev", "mount --quiet --token-file /etc/atoll/token --server https://a:1 -- photos /mnt/p"},
		{"photos /mnt/p -o server=a:1,https://b:1,noexec,server=[::1]:1", "mount --quiet --server a:1,https://b:1,[::1]:1 --flags noexec -- photos /mnt/p"},
		{`photos /mnt/p -o server="a:1,b:1",x-a:b`, "mount --quiet --server a:1,b:1 -- photos /mnt/p"},
		{"photos /mnt/p -s -o rw,sideways,noexec", "mount --quiet --flags noexec -- photos /mnt/p"},
		{"photos /mnt/p -o rw,allow_suid,dev", "mount --quiet --flags allow_suid,dev -- photos /mnt/p"},
		{"photos /mnt/p -o timeout=5s,ro,timeout=9s", "mount --quiet --read-only --timeout 9s -- photos /mnt/p"},
		{"photos /mnt/p -N /proc/7/ns/mnt", ""},
		{"photos", ""},
	} {
		got, err := helperArgs(strings.Fields(c.args))
		if strings.Join(got, " ") != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%q became %q, %v; want %q", c.args, got, err, c.want)
		}
	}
}
