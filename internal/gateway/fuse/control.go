package fuse

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A relay and its server put messages of their own between those of FUSE: a request or an answer
// with a reserved number, and JSON as its body.
//
//	relay: hello             after INIT: I can pause
//	server: refused          in the place of INIT's answer, if this mount or another is exclusive
//	relay: resume, ticket    in the place of INIT
//	server: resumed          or refused; if it is to be tried again, the connection ends
//	relay: pause             asks for what follows, which the server may also begin
//	server: stop             no more notices come, but for calls
//	relay: stopped           no more requests come
//	server: parked, ticket   all answers were sent; it may have a checkpoint, in case it is refused
//
// The process ID of INIT, which kernels leave zero, carries two options of the mount: bit 30 is nfs_export, and
// bit 31 is gmt_versions. Tickets keep INIT.
//
// A mount that has the lease keeps it when its file system moves away. It then also uses these messages:
//
//	server: notify, lock     calls for the kernel's caches and for the mirror
//	server: ping             a call that does nothing
//	relay: result            of a call
//	relay: relock            the mirror has lost its locks
//
// Any other mount gets read leases. Its relay subtracts the round trip from
// each timeout. A ticket or a bye with "uncached" says that the kernel uses no lease any more. A timeout on the
// attributes in the answer to CREATE is a lease for the relay itself, and says that the file has no extended attributes.
//
//	server: revoke           a call with a notice for the kernel; none comes after stop
//	relay: result            of that call
//
// The relay gets two more leases of its own:
//
//   - A timeout on the attributes in the answer to MKDIR is a read lease on the new directory. A timeout on the name in
//     the answer to CREATE renews the lease on its directory, if the relay still has that.
//   - Backing ID 1 in the answer to CREATE is a write lease on the file's first 512 KiB, unless a plain user mounts.
//
// Under a write lease, the relay may answer a WRITE or SETATTR itself, and sets bit 0 of the padding in its header. The
// server starts no later request until that has succeeded, and else ends the connection. A pause or a recovery ends
// all write leases. Otherwise the relay returns each, 100 ms after it has arrived at the latest:
//
//	relay: opReturn          a header with the file's node; the server answers in its turn, unless the number is 0
//
// A mount that keeps a journal adds these messages:
//
//	relay: checkpoint        the server answers in kind, with a ticket
//	relay: bye               the mount has ended, so nobody need wait for its recovery
//
// If resume has the ticket of a checkpoint, these follow resumed:
//
//	relay: opReplay          an entry: the length of its answer as the node, the answer, the request
//	server: replayed         with the answer to an entry that had none; or refused
//	relay: holds             some of the nodes that the kernel holds
//	relay: replayed          that was all
//	server: resumed          or refused
const (
	opControl = 0x41544c // No kernel uses this opcode.
	opReplay  = opControl + 1
	opReturn  = opControl + 2
	controlID = 1 << 62 // The kernel counts its requests from 0.
)

const (
	kindHello   = "hello"
	kindResume  = "resume"
	kindResumed = "resumed"
	kindRefused = "refused"
	kindPause   = "pause"
	kindStop    = "stop"
	kindStopped = "stopped"
	kindParked  = "parked"
	kindNotify  = "notify"
	kindLock    = "lock"
	kindPing    = "ping"
	kindResult  = "result"
	kindRelock  = "relock"
	kindRevoke  = "revoke"

	kindCheckpoint = "checkpoint"
	kindBye        = "bye"
	kindReplayed   = "replayed"
	kindHolds      = "holds"
)

// controlMessage is a message between a relay and its server that is not part of FUSE.
type controlMessage struct {
	Kind   string      `json:"kind"`
	Ticket *ticket     `json:"ticket,omitempty"`
	Reason string      `json:"reason,omitempty"`
	Call   uint64      `json:"call,omitempty"`
	Errno  unix.Errno  `json:"errno,omitempty"`
	Notice []byte      `json:"notice,omitempty"`
	Lock   *mirrorCall `json:"lock,omitempty"`

	// Every hello and resume has Leases and Creates. Only release 0.5.0 reads them.
	Leases   bool `json:"leases,omitempty"`
	Creates  bool `json:"creates,omitempty"`
	Uncached bool `json:"uncached,omitempty"`

	Dirty       bool              `json:"dirty,omitempty"`
	Unsupported bool              `json:"unsupported,omitempty"`
	Answer      []byte            `json:"answer,omitempty"`
	Holds       map[uint64]uint64 `json:"holds,omitempty"`
	Locked      []uint64          `json:"locked,omitempty"`
}

// mirrorCall is a lock for the mirror of a relay.
type mirrorCall struct {
	Ino    uint64      `json:"ino"`
	Client uint64      `json:"client"`
	Owner  uint64      `json:"owner"`
	Flock  bool        `json:"flock,omitempty"`
	Kind   fs.LockKind `json:"kind"`
	From   int64       `json:"from"`
	To     int64       `json:"to"`
}

func (c controlMessage) body() []byte {
	text, _ := json.Marshal(c) // Encoding these plain values cannot fail.
	return text
}

// request returns the message as a relay sends it.
func (c controlMessage) request() []byte {
	p := append(make([]byte, requestHeader), c.body()...)
	binary.NativeEndian.PutUint32(p, uint32(len(p)))
	binary.NativeEndian.PutUint32(p[4:], opControl)
	binary.NativeEndian.PutUint64(p[8:], controlID)
	return p
}

// reply returns the message as a server sends it.
func (c controlMessage) reply() []byte { return replyTo(controlID, 0, c.body()) }

// parseControl reads a message that has a header of some size.
func parseControl(p []byte, header int) (c controlMessage, err error) {
	if err = json.Unmarshal(p[min(header, len(p)):], &c); err != nil {
		return c, fmt.Errorf("control message of a mount: %v: %w", err, atoll.ErrInvalid)
	}
	switch {
	case c.Ticket != nil:
		return c, c.Ticket.check()
	case c.Kind == kindResume, c.Kind == kindParked, c.Kind == kindLock && c.Lock == nil:
		return c, fmt.Errorf("control message %q of a mount is incomplete: %w", c.Kind, atoll.ErrInvalid)
	}
	return c, nil
}

// presentTicket asks the server of a new connection to resume a mount.
func presentTicket(conn net.Conn, t *ticket) error {
	reported := *t // The mount may have begun without a relay.
	reported.Init = withPageSize(t.Init)
	request := controlMessage{Kind: kindResume, Ticket: &reported, Leases: true, Creates: true}.request()
	if len(request) > maxMessage {
		return fmt.Errorf("its ticket has %d bytes: %w", len(request), ErrNotResumable)
	}
	if err := send(conn, request); err != nil {
		return unreachable(err)
	}
	_, err := awaitControl(conn, kindResumed)
	return err
}

// unreachable turns a connection's error into ErrUnreachable. It returns nil for nil.
func unreachable(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%v: %w", err, atoll.ErrUnreachable)
}

// awaitControl reads the server's next message. A message of any other kind than the given one counts as a refusal.
func awaitControl(conn net.Conn, kind string) (c controlMessage, err error) {
	defer time.AfterFunc(farStall, func() { _ = conn.Close() }).Stop()
	p := make([]byte, replyHeader)
	if _, err := io.ReadFull(conn, p); err != nil {
		return c, unreachable(err)
	}
	size := int(binary.NativeEndian.Uint32(p))
	if size < replyHeader || size > maxMessage {
		return c, fmt.Errorf("the server's answer has %d bytes: %w", size, ErrNotResumable)
	}
	p = make([]byte, size-replyHeader)
	if _, err := io.ReadFull(conn, p); err != nil {
		return c, unreachable(err)
	}
	if c, err = parseControl(p, 0); err != nil || c.Kind != kind {
		return c, fmt.Errorf("the server says %q: %w", c.Reason, ErrNotResumable)
	}
	return c, nil
}
