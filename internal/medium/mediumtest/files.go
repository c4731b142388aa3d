package mediumtest

import (
	"bytes"
	"fmt"
	"path"

	"github.com/atollstore/atoll/internal/base/host"
)

// Files returns the contents of all files on all nodes' disks, by node and path.
func (c *Cluster) Files() map[string][]byte {
	c.t.Helper()
	files := map[string][]byte{}
	for _, m := range c.nodes {
		c.readDir(m.disk.Load().Clone(), fmt.Sprint(m.id, ":"), ".", files)
	}
	return files
}

func (c *Cluster) readDir(disk host.FS, prefix, dir string, files map[string][]byte) {
	c.t.Helper()
	entries, err := disk.List(dir)
	c.must("list "+dir, err)
	for _, e := range entries {
		name := path.Join(dir, e.Name)
		if e.Dir {
			c.readDir(disk, prefix, name, files)
			continue
		}
		f, err := disk.Open(name)
		c.must("open "+name, err)
		files[prefix+name] = make([]byte, e.Size)
		if e.Size > 0 {
			_, err = f.ReadAt(files[prefix+name], 0)
			c.must("read "+name, err)
		}
		c.must("close "+name, f.Close())
	}
}

// Holding lists the files on the nodes' disks that contain text.
func (c *Cluster) Holding(text []byte) (names []string) {
	c.t.Helper()
	for name, p := range c.Files() {
		if bytes.Contains(p, text) {
			names = append(names, name)
		}
	}
	return names
}
