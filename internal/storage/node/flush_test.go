package node

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// flushFS notes writes to segments that are not durable yet.
type flushFS struct {
	host.FS
	loose, pending atomic.Int64 // such writes ever, and since the last sync
}

func (f *flushFS) Open(name string) (host.File, error) {
	file, err := f.FS.Open(name)
	return &flushFile{file, f}, err
}

func (f *flushFS) Create(name string) (host.File, error) {
	file, err := f.FS.Create(name)
	return &flushFile{file, f}, err
}

type flushFile struct {
	host.File
	fs *flushFS
}

func (f *flushFile) WriteVec(v [][]byte, off int64, durable bool) error {
	if !durable {
		f.fs.loose.Add(1)
		f.fs.pending.Add(1)
	}
	return f.File.WriteVec(v, off, durable)
}

func (f *flushFile) Sync() error {
	n := f.fs.pending.Load()
	err := f.File.Sync()
	f.fs.pending.Add(-n)
	return err
}

// syncFS has syncs of segments wait for an outcome.
type syncFS struct {
	host.FS
	begun   chan struct{}
	outcome chan error
	written chan struct{}
}

func (f *syncFS) Create(name string) (host.File, error) {
	file, err := f.FS.Create(name)
	if strings.HasPrefix(name, segmentsDir) {
		file = &syncFile{file, f}
	}
	return file, err
}

type syncFile struct {
	host.File
	fs *syncFS
}

func (f *syncFile) WriteVec(v [][]byte, off int64, durable bool) error {
	err := f.File.WriteVec(v, off, durable)
	f.fs.written <- struct{}{}
	return err
}

func (f *syncFile) Sync() error {
	f.fs.begun <- struct{}{}
	return <-f.fs.outcome
}

// While a round is flushed the next is written, but not answered before it. When
// the flush fails, so has all that was written since and what repeats it, and
// nothing more is written to the segment (S6).
func TestWriteWhileFlushing(t *testing.T) {
	fs := &syncFS{FS: memDisk(t, 1), begun: make(chan struct{}), outcome: make(chan error), written: make(chan struct{}, 8)}
	c := &Committer{much: 1}
	n := openNode(t, fs, func(o *Options) { o.Committer = c })
	must(t, n.Create(bg(), testSeg(1), 1, 256))
	w := newWriter(testSeg(1), 1)
	send := func(list ...*wire.Append) {
		c.mu.turn <- struct{}{} // all in one round
		for _, a := range list {
			n.Append(a)
			a.Vec.Release()
		}
		<-c.mu.turn
		<-fs.written
	}
	send(w.batch(1))
	<-fs.begun
	again := *w
	send(w.batch(1))
	if len(w.done) > 0 {
		t.Fatal("answered before its flush")
	}
	fs.outcome <- nil
	must(t, (<-w.done).Err)
	<-fs.begun // of the second, which is repeated
	send(w.batch(1), again.batch(1))
	fs.outcome <- errors.New("the disk is gone")
	<-fs.begun
	fs.outcome <- nil // which does not make up for it
	for range 3 {
		if err := (<-w.done).Err; err == nil {
			t.Error("answered as durable although the flush failed")
		}
	}
	if err := w.append(n, 1); !errors.Is(err, atoll.ErrIO) {
		t.Errorf("append after a failed flush: %v", err)
	}
	if tail := n.mu.segs.get(testSeg(1)).answer(); tail.Length != 2 {
		t.Errorf("the segment ends at %d", tail.Length)
	}
}

// Appends to several segments in one round share a flush, and none is answered
// before it (S1).
func TestSharedFlushBeforeAnswer(t *testing.T) {
	dir, err := host.OpenDir(t.TempDir())
	must(t, err)
	t.Cleanup(func() { dir.Close() })
	if !dir.Direct() {
		tiertest.NotApplicable(t, "no direct I/O here, so flushes are not shared")
	}
	fs := &flushFS{FS: dir}
	must(t, Format(fs, Identity{Cluster: testCluster, Node: 1}))
	var c Committer
	n := openNode(t, fs, func(o *Options) { o.NoPrewrite, o.SharedFlush, o.Committer = true, true, &c })
	var writers []*stripe
	for i := range 2 {
		id := testSeg(i + 1)
		must(t, n.Create(bg(), id, 1, atoll.SegmentBlocks))
		n.mu.Lock()
		n.mu.segs.get(id).filled = atoll.SegmentBlocks // as if it were prewritten
		n.mu.Unlock()
		writers = append(writers, &stripe{n: n, w: newWriter(id, 1)})
	}
	done := make(chan *wire.Append, 2)
	c.mu.turn <- struct{}{} // both in one round
	for _, s := range writers {
		buf := host.Alloc(2 * atoll.BlockSize)
		head, data := buf.Bytes()[:atoll.BlockSize], buf.Bytes()[atoll.BlockSize:]
		copy(data, block(testSeg(1), 1))
		vec := host.NewVec()
		vec.Add(buf, buf.Bytes())
		s.send(&wire.Append{Vec: vec, Done: done}, head, data, segment.CRC(data))
		vec.Release()
		buf.Release()
	}
	<-c.mu.turn
	for range 2 {
		must(t, (<-done).Err)
		if p := fs.pending.Load(); p != 0 {
			t.Errorf("answered while %d writes were not flushed", p)
		}
	}
	if fs.loose.Load() < 2 {
		t.Errorf("the flush was not shared: %d writes without their own", fs.loose.Load())
	}
}

// InPlace says that the blocks were there, as these tests pretend with seg.filled.
func (f *flushFile) InPlace(off, n int64) bool { return true }
