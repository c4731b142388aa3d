package fuse

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// journalWriter stands in for the kernel and the primary of a journal.
type journalWriter struct {
	*journal
	nowhere *device
	last    uint64 // last is the number of the last request.
	request []byte
}

func newJournalWriter(t *testing.T, memory *budget.Share) *journalWriter {
	w := &journalWriter{journal: newJournal(memory), nowhere: newDevice(endpoint{fd: -1}, 0)}
	t.Cleanup(func() { w.close(false) })
	no(t, w.checkpoint(grantCheckpoint, nil))
	return w
}

func grantCheckpoint(bool) (*ticket, error) {
	return &ticket{Init: make([]byte, requestHeader), Checkpoint: &fs.Checkpoint{Session: 1, Token: 1}}, nil
}

// startCheckpoints runs a mount's checkpoints, each of which calls flush.
func (w *journalWriter) startCheckpoints(t *testing.T, flush func() error) {
	m := newMount("", w.nowhere, Options{Log: slog.New(slog.DiscardHandler)})
	m.journal = w.journal
	m.startCheckpoints(func(dirty bool) (*ticket, error) {
		if err := flush(); err != nil {
			return nil, err
		}
		return grantCheckpoint(dirty)
	})
	t.Cleanup(m.stopCheckpoints)
	synctest.Wait()
}

func slowFlush() error {
	time.Sleep(10 * time.Millisecond)
	return nil
}

// ask records a write without an answer.
func (w *journalWriter) ask(size int) {
	w.last += 2
	if len(w.request) != writeHeaders+size {
		w.request = bytes.Repeat([]byte{byte(w.last)}, writeHeaders+size)
		clear(w.request[:writeHeaders])
	}
	copy(w.request, message(opWrite, w.last))
	w.asked(w.request)
}

func (w *journalWriter) write(count, size int) {
	for range count {
		w.ask(size)
		w.answer(w.nowhere, replyTo(w.last, 0, binary.NativeEndian.AppendUint64(nil, uint64(size))), nil)
	}
}

// residentBytes returns the memory that the system has allocated for a journal.
func residentBytes(j *journal) int64 {
	var st unix.Stat_t
	if err := unix.Fstat(j.fd, &st); err != nil {
		panic(err)
	}
	return st.Blocks * 512
}

// requestsOf returns what a new process would replay.
func requestsOf(t *testing.T, fd int) (requests [][]byte) {
	j, err := openJournal(fd)
	no(t, err)
	for _, e := range j.all() {
		requests = append(requests, slices.Clone(e.request()))
	}
	if j.replayable() == nil {
		t.Error("the journal cannot be replayed")
	}
	return requests
}

// The memory of journals depends neither on their number, beyond a minimum for each, nor on what is written.
func TestJournalsShareMemory(t *testing.T) {
	const share, size = 16 << 20, 128 << 10
	for _, c := range []struct{ mounts, mebibytes int }{{2, 6}, {2, 60}, {20, 6}} {
		synctest.Test(t, func(t *testing.T) {
			memory, writers := budget.NewShare(budget.Journals, share), []*journalWriter{}
			for range c.mounts {
				w := newJournalWriter(t, memory)
				w.startCheckpoints(t, slowFlush)
				writers = append(writers, w)
			}
			total := func() (sum int64) {
				for _, w := range writers {
					sum += residentBytes(w.journal)
				}
				return sum
			}
			empty, bound := total(), int64(share+c.mounts*(minJournal+chunkBytes))
			var wg sync.WaitGroup
			for _, w := range writers {
				wg.Go(func() {
					for range c.mebibytes {
						if w.write(1<<20/size, size); total() > bound || w.header.gap.Load() != 0 {
							t.Errorf("%+v: %d bytes are resident, want at most %d; gap %d", c, total(), bound, w.header.gap.Load())
							return
						}
					}
				})
			}
			wg.Wait()
			time.Sleep(3 * checkpointEvery)
			if synctest.Wait(); total() != empty || memory.Used() != 0 {
				t.Errorf("%+v: idle journals have %d bytes more than new ones, and %d of the share", c, total()-empty, memory.Used())
			}
		})
	}
}

// A busy journal neither frees nor allocates pages, and has only those that it needs between checkpoints.
func TestJournalReusesPages(t *testing.T) {
	w := newJournalWriter(t, nil)
	var steady int64
	for round := range 20 {
		w.write(5, maxTransfer)
		before := residentBytes(w.journal)
		if no(t, w.checkpoint(grantCheckpoint, nil)); round == 4 {
			steady = before
		}
		if after := residentBytes(w.journal); round >= 4 && (before != steady || after != steady) || after > 8<<20 {
			t.Fatalf("round %d: %d bytes are resident before the checkpoint and %d after it; earlier %d", round, before, after, steady)
		}
	}
}

// A mount whose checkpoint hangs stops no other, even if it has all of the share. It leaves no gap either.
func TestHangingJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory, released := budget.NewCacheShare(budget.Journals, 16<<20), make(chan struct{})
		defer close(released)
		hanging, other := newJournalWriter(t, memory), newJournalWriter(t, memory)
		hanging.startCheckpoints(t, func() error { <-released; return nil })
		other.startCheckpoints(t, slowFlush)
		var written atomic.Int64
		go func() {
			for range 12 {
				hanging.write(1, maxTransfer)
				written.Add(1)
			}
		}()
		synctest.Wait()
		memory.Resize(1)
		if other.write(20, maxTransfer); written.Load() != 11 || residentBytes(other.journal) > 2*minJournal {
			t.Errorf("the hanging mount has written %d MiB, want 11; the other has %d bytes", written.Load(), residentBytes(other.journal))
		}
		time.Sleep(spaceWait)
		if synctest.Wait(); written.Load() != 12 || len(requestsOf(t, hanging.fd)) != 12 {
			t.Errorf("after the longest wait, %d writes have ended, want 12 in the journal", written.Load())
		}
	})
}

// Changes do not wait for a checkpoint that fails, or that an earlier change holds up. Their memory is still bounded.
func TestJournalWithoutCheckpoints(t *testing.T) {
	const share = 4 << 20
	for _, failure := range []error{atoll.ErrUnavailable, nil} {
		synctest.Test(t, func(t *testing.T) {
			memory := budget.NewShare(budget.Journals, share)
			w := newJournalWriter(t, memory)
			if w.startCheckpoints(t, func() error { return failure }); failure == nil {
				w.ask(1)
			}
			var done atomic.Bool
			go func() {
				w.write(6, maxTransfer)
				done.Store(true)
			}()
			time.Sleep(spaceWait / 2)
			if synctest.Wait(); !done.Load() || w.ticket() == nil {
				t.Fatalf("with the error %v: the writes have ended: %t; the ticket is %v", failure, done.Load(), w.ticket())
			}
			if w.write(20, maxTransfer); residentBytes(w.journal) > 2*share+minJournal || w.ticket() != nil {
				t.Errorf("with the error %v: %d bytes are resident, and the ticket is %v", failure, residentBytes(w.journal), w.ticket())
			}
		})
	}
}

// appendInOrder adds an answered write as release 0.4.0 does, unless the ring is full.
func appendInOrder(j *journal, request []byte) bool {
	size, head := entrySize(len(request)), j.header.head.Load()
	fill := ringBytes - head%ringBytes
	if fill >= size {
		fill = 0
	}
	if head+fill+size-j.state().Tail > ringBytes {
		return false
	}
	if e := j.entryAt(head); fill > 0 {
		e.size = uint32(fill)
		e.state.Store(entryUnused)
	}
	e := j.entryAt(head + fill)
	e.size, e.requestLen = uint32(size), uint32(len(request))
	copy(e.request(), request)
	e.state.Store(entryAnswered)
	j.header.head.Store(head + fill + size)
	return true
}

// A server frees what the checkpoints of release 0.4.0 have covered before it replays, and counts the rest.
func TestInheritedJournalShrinks(t *testing.T) {
	old, memory := newJournalWriter(t, nil), budget.NewShare(budget.Journals, 16<<20)
	old.header.head.Store(ringBytes - 12<<20)
	var want [][]byte
	for i := range 14 { // The last ones wrap around.
		request := append(message(opWrite, uint64(i)), bytes.Repeat([]byte{byte(i)}, maxTransfer)...)
		if want = append(want, request); i <= 10 {
			old.setState(journalState{old.state().Ticket, old.header.head.Load()})
			want = want[len(want)-1:]
		}
		appendInOrder(old.journal, request)
	}
	fd, err := unix.Dup(old.fd)
	no(t, err)
	p, err := inherit("/dir", endpoint{fd: -1}, -1, bytes.NewReader([]byte(`{"dir": "/dir"}`)), fd, memory)
	no(t, err)
	if n := residentBytes(p.journal); n > 5<<20 || memory.Used() < 4<<20 || !slices.EqualFunc(requestsOf(t, fd), want, bytes.Equal) {
		t.Errorf("%d bytes are resident and %d counted; want only the last four writes, unchanged", n, memory.Used())
	}
	if p.close(false); memory.Used() != 0 {
		t.Errorf("a closed journal has %d bytes of the share", memory.Used())
	}
}

// In a ring that release 0.4.0 has filled, the oldest entry can lie just after the head.
func TestFullRingIsNotOverwritten(t *testing.T) {
	for _, left := range []uint64{0, paddingBytes, 64} {
		w, oldest := newJournalWriter(t, nil), append(message(opWrite, 1), "data"...)
		w.header.head.Store(4096)
		w.setState(journalState{w.state().Ticket, 4096})
		appendInOrder(w.journal, oldest)
		padding := w.entryAt(w.header.head.Load())
		padding.size = uint32(ringBytes - entrySize(len(oldest)) - left)
		w.header.head.Add(uint64(padding.size))
		var err error
		w.journal, err = openJournal(w.fd)
		no(t, err)
		if w.write(1, 100); !bytes.Equal(w.entryAt(4096).request(), oldest) || (w.ticket() == nil) != (left == 0) {
			t.Errorf("with %d bytes left, the oldest entry has %d bytes, and the ticket is %v", left, w.entryAt(4096).requestLen, w.ticket())
		}
	}
}

// Reuse overwrites no entry, even if checkpoints overlap writes and this release takes turns with 0.4.0.
func TestJournalAgainstList(t *testing.T) {
	seed := tiertest.Seed(t)
	w, rng := newJournalWriter(t, nil), rand.New(rand.NewPCG(seed, 1))
	var want [][]byte
	write := func() {
		for range rng.IntN(4) {
			exact := chunkBytes - int(w.header.head.Load()%chunkBytes) - int(entrySize(writeHeaders)) - 8*rng.IntN(3)
			w.request = nil
			w.write(1, []int{rng.IntN(5000), rng.IntN(maxTransfer), max(exact, 0)}[rng.IntN(3)])
			want = append(want, w.request)
		}
	}
	for step := range 150 {
		switch write(); rng.IntN(4) {
		case 0:
			request := append(message(opWrite, 1), make([]byte, rng.IntN(maxTransfer))...)
			fillsRing := w.header.head.Load()+entrySize(len(request))-w.tail == ringBytes // The next write would leave a gap.
			if !fillsRing && appendInOrder(w.journal, request) {
				want = append(want, request)
			}
			next, err := openJournal(w.fd)
			no(t, err)
			next.takeOver(nil)
			w.journal = next
		case 1, 2:
			no(t, w.checkpoint(func(dirty bool) (*ticket, error) {
				want = nil
				write()
				return grantCheckpoint(dirty)
			}, nil))
		}
		if !slices.EqualFunc(requestsOf(t, w.fd), want, bytes.Equal) {
			t.Fatalf("seed %d, step %d: the journal differs from the %d requests since its checkpoint", seed, step, len(want))
		}
	}
}

// Writers that wait for checkpoints lose nothing in a crash.
func TestCrashWithSmallJournal(t *testing.T) {
	c := newPrimary(t).mountCrashing(t, false, Options{Memory: budget.NewShare(budget.Journals, 3<<20)})
	data := make([]byte, 3<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // This never fails.
	var wg sync.WaitGroup
	for i := range 3 {
		wg.Go(func() {
			if err := os.WriteFile(fmt.Sprint(c.Dir(), "/", i), data, 0o600); err != nil {
				t.Error(err)
			}
		})
	}
	if wg.Wait(); residentBytes(c.journal) > 4<<20 {
		t.Errorf("%d bytes are resident", residentBytes(c.journal))
	}
	c.disconnect()
	c.p.crash()
	no(t, c.reconnect())
	dir := c.p.mount(false, Options{}).Dir()
	for i := range 3 {
		if got, err := os.ReadFile(fmt.Sprint(dir, "/", i)); !bytes.Equal(got, data) {
			t.Errorf("file %d differs, with %d bytes (%v)", i, len(got), err)
		}
	}
}
