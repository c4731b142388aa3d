package nbd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What is fetched through shared memory are the bytes of the export, with more
// readers than places, at any offset, and what was fetched outlives the client.
func TestFetch(t *testing.T) {
	tiertest.Standard(t)
	const size = 8 << 20
	sh, m := newShelf("disk", size)
	var broken atomic.Bool
	m.Before = func(_ context.Context, op string, _, _ int64) error {
		if op == "read" && broken.Load() {
			return atoll.ErrIO
		}
		return nil
	}
	data := make([]byte, size)
	for i := 0; i < size; i += 8 {
		binary.LittleEndian.PutUint64(data[i:], rand.Uint64())
	}
	s, uri := serveUnix(t, sh, "disk", Options{})
	c := dial(t, uri, DialOptions{Share: true})
	if c.p.loan == nil {
		t.Fatal("no memory is shared over a Unix socket")
	}
	if err := c.WriteAt(t.Context(), data, 0, false); err != nil {
		t.Fatal(err)
	}
	sent := s.Connections()[0].ReadBytes
	check := func(b *host.Buffer, off int64) {
		t.Helper()
		if !bytes.Equal(b.Bytes(), data[off:][:len(b.Bytes())]) {
			t.Errorf("%d bytes at %d are others", len(b.Bytes()), off)
		}
	}
	var wg sync.WaitGroup
	for i := range 2 * shareSlots {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(i)))
			for range 10 {
				n := 1 + rng.IntN(slotBytes+slotBytes/8) // some are too long for a place
				off := rng.Int64N(int64(size - n))
				b, err := c.Fetch(t.Context(), off, n)
				if err != nil {
					t.Error(err)
					return
				}
				check(b, off)
				b.Release()
			}
		})
	}
	wg.Wait()
	if len(c.p.loan.free) != shareSlots {
		t.Errorf("%d of %d places are free in the end", len(c.p.loan.free), shareSlots)
	}
	if read := s.Connections()[0].ReadBytes - sent; read == 0 {
		t.Error("reads into shared memory do not count as reads")
	}
	broken.Store(true)
	if _, err := c.Fetch(t.Context(), 0, 4096); !errors.Is(err, atoll.ErrIO) {
		t.Errorf("a read that fails: %v", err)
	}
	broken.Store(false)
	b, err := c.Fetch(t.Context(), 4096, 4096)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	c.Close()
	check(b, 4096)
	b.Release()
	if c.p.loan.users.Load() != 0 {
		t.Error("the memory stays mapped")
	}
	if _, err := c.Fetch(t.Context(), 0, 1); err == nil {
		t.Error("a closed client reads")
	}
}

// A request that was given up before it ran takes no place along into the pool: the next
// connection's read would go there.
func TestShareGivenUp(t *testing.T) {
	s := &share{mem: make([]byte, shareSlots*slotBytes)}
	r := newRequest(header{typ: cmdShared, flags: 1, n: 4096})
	if code, why := s.take(r); code != 0 || r.into == nil {
		t.Fatal(code, why)
	}
	r.free()
	if r.into != nil || r.busy != nil {
		t.Error("it still has its place")
	}
}

// Where no memory is shared, Fetch reads as always.
func TestFetchUnshared(t *testing.T) {
	sh, _ := newShelf("disk", 1<<20)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, uri := serveUnix(t, sh, "disk", Options{Listeners: []net.Listener{l}})
	tcp := Address{Network: "tcp", Addr: l.Addr().String(), Export: "disk"}.String()
	for i := range maxShares + 2 {
		at := uri
		if i == 0 {
			at = tcp
		}
		c := dial(t, at, DialOptions{Share: true})
		if shared := c.p.loan != nil; shared != (i > 0 && i <= maxShares) {
			t.Errorf("client %d: memory is shared: %v", i, shared)
		}
		if err := c.WriteAt(t.Context(), []byte{byte(i)}, 5, false); err != nil {
			t.Fatal(err)
		}
		b, err := c.Fetch(t.Context(), 4, 2)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(b.Bytes(), []byte{0, byte(i)}) {
			t.Errorf("client %d reads %v", i, b.Bytes())
		}
		b.Release()
	}
}

// A client cannot write to the shared memory, cut it short, or make two requests
// use one place; and the memory comes after structured replies only.
func TestShareHostile(t *testing.T) {
	sh, m := newShelf("disk", 8<<20)
	hung, release := make(chan struct{}, 2), make(chan struct{})
	m.Before = func(_ context.Context, op string, off, _ int64) error {
		if op == "read" && off == 0 {
			hung <- struct{}{}
			<-release
		}
		return nil
	}
	_, uri := serveUnix(t, sh, "disk", Options{})
	w := rawConn(t, uri, bothFlags)
	w.want(repInvalid, optShare, "")
	w.want(repAck, optStructuredReply, "")
	w.want(repInvalid, optShare, "x")
	w.send(optShare, "")
	r := &rightsReader{conn: w.nc.(*net.UnixConn), fd: -1}
	defer r.close()
	d := dialer{nc: w.nc}
	if rep, data, err := d.receiveFrom(r, optShare); err != nil || rep != repShare || len(data) != 8 || r.fd < 0 {
		t.Fatalf("offer %#x %x, file %d, %v", rep, data, r.fd, err)
	}
	if rep, _ := w.reply(optShare); rep != repAck {
		t.Fatalf("reply %#x", rep)
	}
	if _, err := unix.Mmap(r.fd, 0, slotBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err == nil {
		t.Error("the client maps the memory for writing")
	}
	if _, err := unix.Pwrite(r.fd, []byte{1}, 0); err == nil {
		t.Error("the client writes to the memory")
	}
	if err := unix.Ftruncate(r.fd, 0); err == nil {
		t.Error("the client cuts the memory short")
	}
	w.want(repInvalid, optShare, "")
	w.want(repAck, optGo, nameBody("disk"))

	w.command(cmdShared, 3, 0, 4096, nil)
	<-hung
	refused := func(slot uint16, n uint32) {
		t.Helper()
		w.command(cmdShared, slot, 4096, n, nil)
		h := w.read(chunkBytes)
		body := w.read(int(binary.BigEndian.Uint32(h[16:])))
		if typ := binary.BigEndian.Uint16(h[6:]); typ&chunkErrBit == 0 || binary.BigEndian.Uint32(body) != errnoInval {
			t.Errorf("a read of %d bytes into place %d: chunk %x %q", n, slot, h, body)
		}
	}
	refused(3, 4096)
	refused(shareSlots, 4096)
	refused(0, slotBytes+1)
	close(release)
	if h := w.read(chunkBytes); binary.BigEndian.Uint16(h[6:]) != chunkNone {
		t.Errorf("the first read ends with %x", h)
	}
	w.command(cmdShared, 3, 0, 4096, nil) // the place is free again
	if h := w.read(chunkBytes); binary.BigEndian.Uint16(h[6:]) != chunkNone {
		t.Errorf("the next read ends with %x", h)
	}
}
