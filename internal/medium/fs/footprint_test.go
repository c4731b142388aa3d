package fs

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// These are the sizes of an inode of ext4, and of its entry for a name of 16 bytes.
const ext4Inode, ext4Entry = 256, 24

// ext4Space returns what a file or directory of a size takes in ext4, without the journal and unused inodes.
func ext4Space(size int) int64 { return ext4Inode + int64(size+pageSize-1)/pageSize*pageSize }

// noise returns bytes that the index cannot compress.
func noise(source *rand.ChaCha8, n int) []byte {
	p := make([]byte, n)
	_, _ = source.Read(p)
	return p
}

// writeSourceTree writes files with the sizes of Atoll's source: the median is 3.8 kB, and the mean 5.8 kB.
func writeSourceTree(t *testing.T, u *Client, files int) (ext4 int64) {
	const perDir = 20
	source, dir := rand.NewChaCha8([32]byte{}), uint64(0)
	for i := range files {
		name := fmt.Sprintf("%016d", i)
		if i%perDir == 0 {
			dir = made(t, u, Root, name, modeDir, 0)
			ext4 += ext4Space(perDir * ext4Entry)
		}
		size := int(3800 * math.Exp(0.92*rand.New(source).NormFloat64()))
		no(t, u.Write(t.Context(), made(t, u, dir, name, modeReg, 0), noise(source, size), 0, false))
		ext4 += ext4Space(size)
		time.Sleep(time.Millisecond)
	}
	return ext4
}

// putObjects returns a workload that stores objects durably, one at a time, and each of them several times.
func putObjects(size, times int) func(*testing.T, *Client, int) int64 {
	return func(t *testing.T, u *Client, objects int) (ext4 int64) {
		no(t, u.f.BecomeBucket())
		source := rand.NewChaCha8([32]byte{})
		for i := range objects * times {
			temp, err := u.Temp(Root, Make{})
			no(t, err)
			no(t, u.Write(t.Context(), temp.Ino, noise(source, size), 0, false))
			label := fmt.Sprintf("%x application/json", noise(source, 32))
			_, err = u.Publish(t.Context(), temp.Ino, label, Target{Dir: Root, Name: fmt.Sprintf("%016d", i%objects)})
			no(t, err)
			no(t, u.SyncObjects())
			u.Forget(temp.Ino, 1)
			time.Sleep(time.Millisecond)
		}
		return int64(objects)*ext4Space(size) + ext4Space(objects*ext4Entry)
	}
}

// footprint runs a workload, and returns the node's used space after a quiet while, as a multiple of ext4's.
func footprint(t *testing.T, work func(*Client) (ext4 int64)) float64 {
	c, pool := mediumtest.NewCluster(t, 1), volume.NewPool(nil)
	defer c.Close()
	free := func() int64 {
		st, err := c.Node(1).Stat(t.Context())
		no(t, err)
		return st.Free
	}
	owner, empty := c.Owner("owner"), free()
	rec, err := medium.Create(t.Context(), owner.Options(), catalog.Medium{
		Name: "files", Kind: catalog.KindFS, Owner: "root", Size: atoll.MaxVolumeSize, Policy: catalog.Policy{Replicas: 1},
	})
	no(t, err)
	m := owner.Open(rec.ID)
	v, err := volume.Open(t.Context(), volume.OnMedium(m), volume.Options{Pool: pool})
	no(t, err)
	defer v.Abort()
	f, err := Open(t.Context(), v, Options{})
	no(t, err)
	defer func() { no(t, f.Close(t.Context())) }()
	u := f.Attach(ClientOptions{})
	defer u.Close()
	ext4 := work(u)
	for _, quiet := range []time.Duration{time.Minute, 2*volume.IdlePeriod + time.Minute} {
		for range quiet / time.Second {
			pool.Maintain()
			time.Sleep(time.Second)
		}
		s, index := m.Stats(), f.index.Metrics()
		t.Logf("KiB after %v more: ext4 %d, disk %d, segments %d, mapped %d, log %d, old logs %d, tables %d, moved %d", quiet,
			ext4>>10, (empty-free())>>10, s.Stored>>10, v.Stats().MappedBlocks*pageSize>>10,
			index.WAL.Size>>10, index.WAL.ObsoletePhysicalSize>>10, index.Total().TablesSize>>10, s.Moved>>10)
	}
	no(t, v.Verify(t.Context()))
	return float64(empty-free()) / float64(ext4)
}

func TestGrowthSpaceOfSmallFiles(t *testing.T) {
	tiertest.Standard(t)
	const goal = 1.15
	for _, w := range []struct {
		name     string
		write    func(*testing.T, *Client, int) int64
		ci, full []int
	}{
		{"source files", writeSourceTree, []int{300, 3000}, []int{3000, 30_000}},
		{"5 kB objects", putObjects(5000, 1), []int{1000}, []int{1000, 10_000}},
		{"overwritten 5 kB objects", putObjects(5000, 2), nil, []int{1000}},
		{"4 kB objects", putObjects(4000, 1), nil, []int{1000}},
		{"overwritten 3 kB objects", putObjects(3000, 2), []int{500}, []int{1000}},
	} {
		counts := w.ci
		if tiertest.FullSize() {
			counts = w.full
		}
		for _, n := range counts {
			t.Run(fmt.Sprint(n, " ", w.name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ratio := footprint(t, func(u *Client) int64 { return w.write(t, u, n) })
					tiertest.Figure(t, fmt.Sprintf("space, %d %s", n, w.name), fmt.Sprintf("%.2f times ext4's", ratio), fmt.Sprint(goal))
					if ratio > goal {
						t.Errorf("the files take %.2f times ext4's space", ratio)
					}
				})
			})
		}
	}
}
