package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/atollstore/atoll/mimei"
)

// slice is how much of a file MiMei's clients send and fetch at a time.
const slice = 1 << 20

// mimei measures files by MiMei's calls, in slices of 1 MiB that are durable when their call
// returns, beside the same file system mounted, where each slice is flushed; and what it
// takes to make a temporary file one that is named by its contents. It needs root.
func (b *versionsBench) mimei(ctx context.Context) (err error) {
	c, err := b.cluster(ctx, "mimei")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.remove()) }()
	server := "unix:" + filepath.Join(c.dir, "api.sock")
	client, err := mimei.Dial(server, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	passport, err := mimei.As[string](client.GetVarByContext("", "context_ppt"))
	if err != nil {
		return err
	}
	me, err := client.Login(passport)
	if err != nil {
		return err
	}
	mid, err := client.MMCreate(me.Sid, "", "", "bench", mimei.FileSystem, 0)
	if err != nil {
		return err
	}
	dir := filepath.Join(b.dir, "mimei-mount")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	atoll := func(args ...string) error {
		if out, err := exec.CommandContext(ctx, b.bin, append(args, "--server", server)...).CombinedOutput(); err != nil {
			return fmt.Errorf("atoll %v: %w: %s", args, err, out)
		}
		return nil
	}
	if err := atoll("mount", "mimei/"+mid, dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, atoll("umount", dir)) }()
	m := mimeiBench{client, me.Sid, mid, dir, max(512<<20/b.scale, 16*slice), make([]byte, slice), c.process.Pid()}
	for i := range m.data {
		m.data[i] = byte(rand.Uint32())
	}
	for round := range b.rounds {
		b.tell("mimei: round %d", round+1)
		if err := m.round(&b.table, round); err != nil {
			return err
		}
	}
	return nil
}

type mimeiBench struct {
	*mimei.Client
	sid, mid, dir string
	size          int64
	data          []byte
	pid           int // of the server
}

// rate runs fn for each slice of a file, several at once, and returns MB/s.
func (m *mimeiBench) rate(atOnce int, fn func(off int64) error) (float64, error) {
	errs := make([]error, atOnce)
	var wg sync.WaitGroup
	begun := time.Now()
	for w := range atOnce {
		wg.Go(func() {
			for off := int64(w) * slice; off < m.size && errs[w] == nil; off += int64(atOnce) * slice {
				errs[w] = fn(off)
			}
		})
	}
	wg.Wait()
	return float64(m.size) / megab / time.Since(begun).Seconds(), errors.Join(errs...)
}

func (m *mimeiBench) round(t *table, round int) (err error) {
	for _, atOnce := range []int{1, 4} {
		name := fmt.Sprintf("file%d-%d", round, atOnce)
		h, err := m.MFOpenByPath(m.sid, m.mid, name, 0x42)
		if err != nil {
			return err
		}
		set, err := m.rate(atOnce, func(off int64) error { _, err := m.MFSetData(h, m.data, off); return err })
		if err != nil {
			return err
		}
		get, err := m.rate(atOnce, func(off int64) error { _, err := m.MFGetData(h, off, slice); return err })
		if err != nil {
			return err
		}
		write, read, err := m.mounted(name+".mounted", atOnce)
		if err != nil {
			return err
		}
		t.add(fmt.Sprintf("MFSetData, %d at once (beside: mounted)", atOnce), "MB/s", goal{}, set, write)
		t.add(fmt.Sprintf("MFGetData, %d at once (beside: mounted)", atOnce), "MB/s", goal{}, get, read)
		if err := errors.Join(m.MFClose(h), m.FSRemove(m.sid, m.mid, name)); err != nil {
			return err
		}
	}
	f, err := m.MFOpenTempFile(m.sid)
	if err != nil {
		return err
	}
	m.data[0]++ // other contents in each round
	if _, err := m.rate(4, func(off int64) error { _, err := m.MFSetData(f, m.data, off); return err }); err != nil {
		return err
	}
	if err := m.MFSync(f); err != nil { // what follows is not about the disk
		return err
	}
	begun, used := time.Now(), cpu(m.pid)
	if _, err := m.MFTemp2MacFile(f, ""); err != nil {
		return err
	}
	took, size := time.Since(begun), float64(m.size)/megab
	used = cpu(m.pid) - used
	memory, err := m.rate(runtime.NumCPU(), func(int64) error { sha256.Sum256(m.data); return nil })
	t.add("MFTemp2MacFile (beside: SHA-256 of memory)", "MB/s", goal{least: 1000}, size/took.Seconds(), memory)
	t.add("MFTemp2MacFile: CPU of a MB", "ms", goal{}, used.Seconds()*1e3/size)
	return err
}

// mounted does the same by the kernel, which is made to forget what it has before it reads.
func (m *mimeiBench) mounted(name string, atOnce int) (write, read float64, err error) {
	path := filepath.Join(m.dir, name)
	f, err := os.Create(path)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(path)) }()
	write, err = m.rate(atOnce, func(off int64) error {
		_, err := f.WriteAt(m.data, off)
		return errors.Join(err, f.Sync())
	})
	if err == nil {
		err = os.WriteFile("/proc/sys/vm/drop_caches", []byte("1"), 0)
	}
	if err != nil {
		return 0, 0, err
	}
	read, err = m.rate(atOnce, func(off int64) error {
		n, err := f.ReadAt(make([]byte, slice), off)
		if n == slice || errors.Is(err, io.EOF) {
			err = nil
		}
		return err
	})
	return write, read, err
}
