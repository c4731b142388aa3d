package fuse

import (
	"bytes"
	"os"
	"reflect"
	"testing"
	"testing/synctest"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// leaseMessages returns the control messages of read leases. The server sends those of kindRevoke.
func leaseMessages() []controlMessage {
	list := []controlMessage{
		{Kind: kindHello, Leases: true},
		{Kind: kindResume, Leases: true, Ticket: &ticket{Format: 1, Session: 9, Root: 1, Init: message(opInit, 2, 7, 31, 0, 0), Uncached: true}},
	}
	kernel := &notifier{send: func(p []byte) unix.Errno {
		list = append(list, controlMessage{Kind: kindRevoke, Call: uint64(len(list)), Notice: p})
		return 0
	}}
	kernel.InodeNotify(77, -1, 0)
	kernel.EntryNotify(gofuse.FUSE_ROOT_ID, "näme")
	return append(list, controlMessage{Kind: kindResult, Call: 2, Errno: unix.ENOENT}, controlMessage{Kind: kindBye, Uncached: true})
}

func encodeControl(c controlMessage) (p []byte, header int) {
	if c.Kind == kindRevoke {
		return c.reply(), replyHeader
	}
	return c.request(), requestHeader
}

func TestGoldenLeaseMessages(t *testing.T) {
	golden, err := os.ReadFile("testdata/v1.leases")
	no(t, err)
	for _, want := range leaseMessages() {
		p, header := encodeControl(want)
		rest, same := bytes.CutPrefix(golden, p)
		if !same {
			t.Fatalf("the format has changed: %q", p)
		}
		if got, err := parseControl(golden[:len(p)], header); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("read %+v (%v), want %+v", got, err, want)
		}
		golden = rest
	}
	if len(golden) > 0 {
		t.Errorf("no message is written as %q", golden)
	}
}

func FuzzControl(f *testing.F) {
	for _, c := range leaseMessages() {
		f.Add(c.request())
	}
	f.Add(createAnswer(77))
	f.Fuzz(func(t *testing.T, p []byte) {
		var files newFiles
		files.created(bytes.Clone(p))
		var dirs newDirs
		dirs.made(bytes.Clone(p))
		dirs.createdIn(77, bytes.Clone(p))
		writes := newWriteBehind(func([]byte) error { return nil })
		writes.created(bytes.Clone(p))
		writes.stop()
		c, err := parseControl(p, requestHeader)
		if err != nil {
			return
		}
		if c.Kind == kindResume && len(c.Ticket.Init) < requestHeader {
			t.Errorf("accepted %+v", c)
		}
		files.revoke(c.Notice)
	})
}

// The messages are a hello, an answer to CREATE with all leases, an early WRITE, and the return of its lease.
func TestGoldenCreateMessages(t *testing.T) {
	golden, err := os.ReadFile("testdata/v1.creates")
	no(t, err)
	got := controlMessage{Kind: kindHello, Leases: true, Creates: true}.request()
	answer := createAnswer(77)
	createOut(answer).EntryValid, createOut(answer).BackingID = 1, grantsWrites
	got = append(got, answer...)
	w := newWriteBehind(func(p []byte) error { got = append(got, p...); return nil })
	synctest.Test(t, func(*testing.T) {
		w.created(answer)
		in := &gofuse.WriteIn{InHeader: gofuse.InHeader{Length: uint32(writeHeaders + 1), Opcode: opWrite, Unique: 4, NodeId: 77}, Size: 1}
		w.forward(append(unsafe.Slice((*byte)(unsafe.Pointer(in)), writeHeaders), 'x'), func([]byte) {})
		synctest.Sleep(writeLeaseTime)
	})
	if !bytes.Equal(got, golden) {
		t.Errorf("the format has changed: %q", got)
	}
}
