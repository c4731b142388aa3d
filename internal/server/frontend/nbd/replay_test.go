package nbd_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	nbdfront "github.com/atollstore/atoll/internal/server/frontend/nbd"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// openAt makes a server a volume's primary, also while a gateway is taking it over.
func openAt(t *testing.T, s *server.Server, name string) {
	t.Helper()
	c := client(t, s)
	eventually(t, "the volume has moved", func() bool {
		_, err := c.Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: name, To: s.APIAddr()})
		return err == nil && clienttest.IsOpen(s, name)
	})
}

// replayCluster has plain NBD clients at two gateways, and their volumes at a third server.
type replayCluster struct{ gateway, other, primary *server.Server }

func TestGatewayReplays(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testGatewayReplays)
}

func testGatewayReplays(t *testing.T) {
	var r replayCluster
	r.gateway, r.primary = servertest.Pair(t)
	r.other = servertest.Join(t, r.gateway)
	for name, test := range map[string]func(*testing.T, string){
		"unflushed": r.testUnflushed, "idle": r.testIdle, "reader": r.testReader, "elsewhere": r.testFlushElsewhere,
		"overwritten": r.testOverwritten, "restored": r.testRestored, "unanswered": r.testUnanswered,
		"late": r.testLateReplay, "turns": r.testTurns, "busy": r.testBusy, "roles": r.testRoles,
	} {
		t.Run(name, func(t *testing.T) {
			create(t, r.gateway, name, "volatile")
			openAt(t, r.primary, name)
			test(t, name)
		})
	}
}

func writeAt(t *testing.T, c *nbd.Client, text string, off int64, fua bool) {
	t.Helper()
	if err := c.WriteAt(t.Context(), []byte(text), off, fua); err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, c *nbd.Client, text string) {
	t.Helper()
	p := make([]byte, len(text))
	if err := c.ReadAt(t.Context(), p, 0); err != nil || string(p) != text {
		t.Errorf("read %q, %v, want %q", p, err, text)
	}
}

// A flush on one connection covers what another wrote before the primary died, whichever server
// takes over. A write with FUA stays above older ones.
func (r replayCluster) testUnflushed(t *testing.T, name string) {
	one, two := dialNBD(t, r.gateway, name), dialNBD(t, r.gateway, name)
	for i, next := range []*server.Server{r.other, r.gateway} {
		writeAt(t, one, "aaaaaaaa", 0, false)
		writeAt(t, one, "bb", 0, true)
		writeAt(t, one, string(rune('0'+i))+"ccc", 3, false)
		if err := one.Zero(t.Context(), 4, 2, true, false); err != nil {
			t.Fatal(err)
		}
		loseCache(t, r.primary, name)
		openAt(t, next, name)
		if err := two.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantText(t, two, "bba"+string(rune('0'+i))+"\x00\x00ca")
		openAt(t, r.primary, name)
	}
}

// The gateway replays by itself when its clients send nothing.
func (r replayCluster) testIdle(t *testing.T, name string) {
	writeAt(t, dialNBD(t, r.gateway, name), "idle", 0, false)
	f := r.gateway.NBD().FollowerOf(clienttest.MediumID(t, r.gateway, name))
	before := f.At.Load()
	loseCache(t, r.primary, name)
	eventually(t, "the gateway has found the next primary", func() bool { return f.At.Load() != before })
	wantText(t, dialNBD(t, r.other, name), "idle")
}

// A client that has not written yet goes on, and has what others wrote before it came.
func (r replayCluster) testReader(t *testing.T, name string) {
	earlier := dialNBD(t, r.primary, name)
	writeAt(t, earlier, "early", 0, true)
	c := dialNBD(t, r.gateway, name)
	loseCache(t, r.primary, name)
	wantText(t, c, "early")
}

// A flush fails where the gateway does not have all lost writes.
func (r replayCluster) testFlushElsewhere(t *testing.T, name string) {
	for _, elsewhere := range []*server.Server{r.primary, r.other} {
		openAt(t, r.primary, name)
		c := dialNBD(t, r.gateway, name)
		writeAt(t, c, "here", 0, false)
		writer := dialNBD(t, elsewhere, name)
		writeAt(t, writer, "there", 0, false)
		loseCache(t, r.primary, name)
		if c.Flush(t.Context()) == nil {
			t.Error("the flush succeeds")
		}
	}
}

func (r replayCluster) testOverwritten(t *testing.T, name string) {
	c := dialNBD(t, r.gateway, name)
	writeAt(t, c, "older", 0, false)
	writeAt(t, dialNBD(t, r.primary, name), "newer", 0, true)
	loseCache(t, r.primary, name)
	want(t, c.Flush(t.Context()), atoll.ErrUnreachable)
	wantText(t, dialNBD(t, r.gateway, name), "newer")
}

func (r replayCluster) testRestored(t *testing.T, name string) {
	c, control := dialNBD(t, r.gateway, name), client(t, r.gateway)
	writeAt(t, c, "saved", 0, false)
	clienttest.CreateVersion(t, control, "saved", name)
	writeAt(t, c, "later", 0, false)
	if _, err := r.primary.Control().Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: name + "@saved"}); err != nil { // As for Curve, the client goes on.
		t.Fatal(err)
	}
	loseCache(t, r.primary, name)
	want(t, c.Flush(t.Context()), atoll.ErrUnreachable)
	wantText(t, dialNBD(t, r.gateway, name), "saved")
}

// The sole writer retries a change whose reply was lost.
func (r replayCluster) testUnanswered(t *testing.T, name string) {
	c := dialNBD(t, r.gateway, name)
	writeAt(t, c, "first", 0, false)
	calls := 0
	err := r.gateway.NBD().FollowerOf(clienttest.MediumID(t, r.gateway, name)).Change(t.Context(), func(*nbdfront.Target) error {
		if calls++; calls > 1 {
			return nil
		}
		loseCache(t, r.primary, name)
		return atoll.ErrUnreachable
	})
	if err != nil || calls != 2 {
		t.Errorf("made %d times: %v", calls, err)
	}
	wantText(t, c, "first")
}

// Clients at two gateways take the role of sole writer from each other without noticing.
func (r replayCluster) testTurns(t *testing.T, name string) {
	one, two := dialNBD(t, r.gateway, name), dialNBD(t, r.other, name)
	for range 3 {
		writeAt(t, one, "one", 0, false)
		wantText(t, two, "one")
		writeAt(t, two, "two", 0, false)
		wantText(t, one, "two")
	}
}

// Neither a reader nor a refused import takes the role from a sole writer that is late.
func (r replayCluster) testLateReplay(t *testing.T, name string) {
	at := nbd.Attachment{ID: atoll.UUID{1}, Generation: 1}
	c, err := clienttest.DialAttachment(t, r.primary, name, at)
	if err != nil {
		t.Fatal(err)
	}
	writeAt(t, c, "mine", 0, false)
	loseCache(t, r.primary, name)
	openAt(t, r.primary, name)
	dialNBD(t, r.other, name)
	_, err = client(t, r.primary).Versions.BeginImport(t.Context(), &atollv1.BeginImportRequest{Name: name, InPlace: true})
	want(t, err, atoll.ErrBusy)
	at.Generation++
	if c, err = clienttest.DialAttachment(t, r.primary, name, at); err != nil {
		t.Fatal(err)
	}
	if e, _ := c.Attached(); e.Role != nbd.SoleWriter {
		t.Errorf("its role is %d", e.Role)
	}
}

// Writers that never flush see no error and lose nothing.
func (r replayCluster) testBusy(t *testing.T, name string) {
	const writers, blocks = 4, 8
	var steps [writers]atomic.Uint64
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for w := range int64(writers) {
		c := dialNBD(t, r.gateway, name)
		wg.Go(func() {
			stamp := func(n uint64) []byte { return bytes.Repeat(binary.BigEndian.AppendUint64(nil, n), atoll.BlockSize/8) }
			for n, got := uint64(0), stamp(0); !stop.Load(); n = steps[w].Add(1) {
				off := (w*blocks + int64(n%blocks)) * atoll.BlockSize
				err := errors.Join(c.ReadAt(t.Context(), got, off), c.WriteAt(t.Context(), stamp(n), off, false))
				if err != nil || n >= blocks && !bytes.Equal(got, stamp(n-blocks)) {
					t.Errorf("writer %d, step %d: read %x: %v", w, n, got[:8], err)
					return
				}
			}
		})
	}
	progress := func() {
		for w := range steps {
			goal := steps[w].Load() + 2*blocks
			eventually(t, "the writers go on", func() bool { return t.Failed() || steps[w].Load() > goal })
		}
	}
	for range 3 {
		openAt(t, r.primary, name)
		progress()
		loseCache(t, r.primary, name)
		progress()
	}
}

// The primary tells each connection what it may replay, and refuses a displaced one.
func (r replayCluster) testRoles(t *testing.T, name string) {
	at := nbd.Attachment{ID: atoll.UUID{1}}
	connect := func(role nbd.Role) *nbd.Client {
		t.Helper()
		at.Generation++
		c, err := clienttest.DialAttachment(t, r.primary, name, at)
		if err != nil {
			t.Fatal(err)
		}
		if e, _ := c.Attached(); e.Role != role {
			t.Fatalf("connection %d has role %d, want %d", at.Generation, e.Role, role)
		}
		return c
	}
	connect(nbd.NewWriter)
	writeAt(t, connect(nbd.NewWriter), "mine", 0, false)
	connect(nbd.SoleWriter)
	loseCache(t, r.primary, name)
	sole := connect(nbd.SoleWriter)
	if err := sole.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := dialNBD(t, r.other, name).Zero(t.Context(), 0, 4, true, false); err != nil {
		t.Fatal(err)
	}
	if sole.WriteAt(t.Context(), []byte("late"), 0, false) == nil {
		t.Error("a displaced connection writes")
	}
	wantText(t, connect(nbd.SharedWriter), "\x00\x00\x00\x00")
}
