package cgroup

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCgroupMemoryLimit(t *testing.T) {
	const (
		v1, v2   = "sys/fs/cgroup/memory/", "sys/fs/cgroup/"
		mountV2  = "30 20 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
		mountCPU = "35 30 0:31 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n"
		noLimit  = "9223372036854771712\n"
	)
	mountV1 := func(top string) string {
		return mountCPU + "36 30 0:32 " + top + " /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
	}
	for name, c := range map[string]struct {
		groups, mounts string
		files          map[string]string
		want           int64
	}{
		"no cgroups":   {},
		"v2 unlimited": {"0::/a\n", mountV2, map[string]string{v2 + "a/memory.max": "max\n"}, 0},
		"v2 container": {"0::/\n", mountV2, map[string]string{v2 + "memory.max": "500\n"}, 500},
		"v2 ancestor": {"0::/a/b:c/d\n", mountV2, map[string]string{
			v2 + "a/memory.max": "700\n", v2 + "a/b:c/memory.max": "500\n", v2 + "a/b:c/d/memory.max": "900\n", v2 + "a/sibling/memory.max": "1\n",
		}, 500},
		"v2 outside its namespace": {"0::/../a\n", mountV2, map[string]string{v2 + "memory.max": "500\n"}, 0},
		"v1 unlimited":             {"4:memory:/a\n", mountV1("/"), map[string]string{v1 + "a/memory.limit_in_bytes": noLimit}, 0},
		"v1 ancestor": {"4:memory:/a/b\n1:cpu:/c\n0::/\n", mountV1("/"), map[string]string{
			v1 + "a/memory.limit_in_bytes": "500\n", v1 + "a/b/memory.limit_in_bytes": noLimit, v1 + "c/memory.limit_in_bytes": "1\n",
		}, 500},
		"v1 container": {`4:memory:/pod\x2d/a` + "\n", mountV1(`/pod\134x2d/a`), map[string]string{v1 + "memory.limit_in_bytes": "500\n"}, 500},
		"v1 hidden ancestor": {"4:memory:/pod/a\n", mountV1("/pod/a"), map[string]string{
			v1 + "memory.limit_in_bytes": noLimit, v1 + "memory.stat": "rss 1\nhierarchical_memory_limit 500\n",
		}, 500},
		"v1 of another": {"4:memory:/pod/ab\n", mountV1("/pod/a"), map[string]string{v1 + "memory.limit_in_bytes": "500\n"}, 0},
		"nonsense":      {"x\n0::/\n", "x - y\n" + mountV2, map[string]string{v2 + "memory.max": "-1"}, 0},
	} {
		root := t.TempDir()
		write := func(name, text string) {
			name = filepath.Join(root, name)
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("proc/self/cgroup", c.groups)
		write("proc/self/mountinfo", c.mounts)
		for name, text := range c.files {
			write(name, text)
		}
		if got := MemoryLimit(os.DirFS(root)); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, c.want)
		}
	}
}
