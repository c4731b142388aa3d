package fs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// detach goes on with a copy of a tree that shares nothing with it, and is durable.
func (m *model) detach(root *node) {
	m.root = root
	m.keep(true)
	m.root = m.states[0].root
	for _, n := range m.all((*node).file) {
		n.data = slices.Clone(n.data)
		n.past = [][]byte{slices.Clone(n.data)}
	}
	m.keep(true)
}

// Through random changes and crashes, a restore or a clone of any version is the tree as it was,
// and goes on as a file system of its own.
func TestVersionsModel(t *testing.T) {
	tiertest.Standard(t)
	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := mediumtest.NewCluster(t, 3)
				defer c.Close()
				m := &model{t: t, rng: rand.New(rand.NewPCG(seed, 3)), v: fstest.New(t, c), most: 17}
				m.detach(&node{ino: Root, mode: modeDir | 0o755, kids: map[string]*node{}, attrs: map[string]string{}})
				m.open()
				m.branches()
				m.close()
				m.v.Close()
			})
		})
	}
}

func (m *model) branches() {
	type version struct {
		number uint64
		root   *node
	}
	var versions []version
	work := func() {
		for range 30 {
			m.step()
		}
	}
	for range 8 {
		work()
		no(m.t, m.f.Freeze(m.ctx(), func(ctx context.Context) error {
			v, err := m.v.Backup(ctx, volume.BackupOptions{})
			versions, m.version = append(versions, version{v.Number, m.root}), m.past()
			return err
		}))
		m.detach(m.root)
		work()
		if m.rng.IntN(2) == 0 {
			m.crash()
		}
		m.close()
		v := versions[m.rng.IntN(len(versions))]
		if m.rng.IntN(3) == 0 {
			m.note("clone %d", v.number)
			m.v.Clone(v.number)
			versions = nil
		} else {
			m.note("restore %d", v.number)
			no(m.t, m.v.Restore(m.ctx(), v.number))
		}
		m.detach(v.root)
		m.open()
		m.compare()
		no(m.t, m.f.Check(m.ctx()))
	}
}
