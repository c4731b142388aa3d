package nbd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A client that reconnects and replays its writes names its attachment, so that the
// server can end the attachment's earlier connection first. This is an extension; a
// server that does not know it refuses the option and serves a plain client.
//
//	option 0x61744f41, before GO:
//	  volume id (64 bits), attachment id (128), generation (64), flags (32)
//	  flags: 1 read-only, 2 recorded in the catalog, 4 remove that record,
//	    8 a gateway for its plain clients, 16 become the sole writer now if there is none
//	  reply ACK
//	replies to GO:
//	  information 0x614f: the primary's epoch (64), the epoch since which no
//	    acknowledged write was lost (64), role (8): 0 shared, 1 new, 2 sole writer;
//	    sent only if the primary checks generations
//	  error 0xe1744f41: the attachment was fenced or removed
//	reply to a change:
//	  EIO with a text that ends in " [RECONNECT]": not applied; the role has changed
//
// All numbers are big-endian.
const (
	optAttach   = 0x61744f41
	repDetached = repErr | optAttach
	infoEpochs  = 0x614f

	attachReadOnly = 1
	attachRecorded = 2
	attachRelease  = 4
	attachGateway  = 8
	attachClaim    = 16
	attachFlags    = 31 // This is the mask of all flags.

	attachBytes = 36
	epochsBytes = 17
)

// ErrDetached refuses an attachment permanently. It is an atoll.ErrFenced.
var ErrDetached error = detachedError{}

type detachedError struct{}

func (detachedError) Error() string { return "the attachment was fenced" }
func (detachedError) Unwrap() error { return atoll.ErrFenced }

// ErrReconnect refuses a change, without effect, because the client's Role is out of date. It is
// an atoll.ErrConflict.
var ErrReconnect error = reconnectError{}

type reconnectError struct{}

func (reconnectError) Error() string { return "the volume's writers have changed" }
func (reconnectError) Unwrap() error { return atoll.ErrConflict }

// Role tells a client what it may replay. It holds for one connection.
type Role uint8

const (
	// SharedWriter may replay nothing: neither earlier changes nor those of this connection.
	SharedWriter Role = iota
	// NewWriter may not replay earlier changes. It is the sole writer from its first change on.
	NewWriter
	// SoleWriter is the only client that has changed the volume since it was a NewWriter.
	SoleWriter
)

// Attachment identifies one connection of a block device, or of a gateway.
type Attachment struct {
	// Volume is opened in the place of the export's name, which may have been reused.
	Volume atoll.MediumID
	ID     atoll.UUID
	// Generation rises with each attempt to connect.
	Generation uint64
	ReadOnly   bool
	// Recorded attachments are refused once the volume's record does not list them.
	Recorded bool
	// Release removes the attachment from the record. The answer to that is ErrDetached.
	Release bool
	// Gateway says that the client is a server which forwards for plain clients.
	Gateway bool
	// Claim makes the client the sole writer before its first change, if the volume has none. The reply may be lost, so
	// the role of a later connection then says nothing about earlier ones.
	Claim bool
}

// Epochs tell an attachment whether the writes that it has not flushed are still there.
type Epochs struct {
	Primary atoll.Epoch // Primary is 0 if the server does not check generations.
	Since   atoll.Epoch // No write that was acknowledged in this epoch or later is lost.
	Role    Role
}

// Session is an attachment's connection as Exports.Open sees it.
type Session struct {
	Attachment
	// Hangup closes the connection. It does not wait.
	Hangup func()
	// Ended is closed when no request of the connection runs any more, nor will.
	Ended <-chan struct{}
	// State is for Exports.Open to set, and for its device to read.
	State any
}

type sessionKey struct{}

// WithSession returns a context whose SessionOf is s.
func WithSession(ctx context.Context, s *Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// SessionOf returns the attachment for which Exports.Open or a device is called, nil for a plain
// client.
func SessionOf(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}

func appendAttachment(p []byte, a Attachment) []byte {
	var flags uint32
	for flag, set := range map[uint32]bool{
		attachReadOnly: a.ReadOnly, attachRecorded: a.Recorded, attachRelease: a.Release, attachGateway: a.Gateway, attachClaim: a.Claim,
	} {
		if set {
			flags |= flag
		}
	}
	p = binary.BigEndian.AppendUint64(p, uint64(a.Volume))
	p = binary.BigEndian.AppendUint64(append(p, a.ID[:]...), a.Generation)
	return binary.BigEndian.AppendUint32(p, flags)
}

func parseAttachment(p []byte) (a Attachment, ok bool) {
	if len(p) != attachBytes {
		return a, false
	}
	flags := binary.BigEndian.Uint32(p[32:])
	a = Attachment{
		Volume: atoll.MediumID(binary.BigEndian.Uint64(p)), ID: atoll.UUID(p[8:24]), Generation: binary.BigEndian.Uint64(p[24:]),
		ReadOnly: flags&attachReadOnly != 0, Recorded: flags&attachRecorded != 0, Release: flags&attachRelease != 0,
		Gateway: flags&attachGateway != 0, Claim: flags&attachClaim != 0,
	}
	return a, a.Volume != 0 && !a.ID.IsZero() && flags&^attachFlags == 0
}

// optionAttach notes the attachment that GO is to open the export for.
func (c *conn) optionAttach(data []byte) error {
	a, ok := parseAttachment(data)
	if !ok {
		return c.replyError(optAttach, repInvalid, "malformed attachment")
	}
	c.neg.session = &Session{Attachment: a, Ended: c.ended, Hangup: c.hangup}
	return c.reply(optAttach, repAck, nil)
}

func (c *conn) sendEpochs(opt uint32, e Epochs) error {
	if e.Primary == 0 {
		return nil
	}
	out := binary.BigEndian.AppendUint16(nil, infoEpochs)
	out = binary.BigEndian.AppendUint64(out, uint64(e.Primary))
	out = binary.BigEndian.AppendUint64(out, uint64(e.Since))
	return c.reply(opt, repInfo, append(out, byte(e.Role)))
}

func parseEpochs(p []byte) Epochs {
	e := Epochs{Primary: atoll.Epoch(binary.BigEndian.Uint64(p)), Since: atoll.Epoch(binary.BigEndian.Uint64(p[8:]))}
	if role := Role(p[16]); role <= SoleWriter {
		e.Role = role
	}
	return e
}

// Attached reports whether the server knew DialOptions.Attachment, and what it answered.
func (c *Client) Attached() (e Epochs, known bool) { return c.p.epochs, c.p.attached }

// Done is closed when the connection has failed or was closed.
func (c *Client) Done() <-chan struct{} { return c.dead }

// Ping returns when the server has answered a request that does not involve the device.
func (c *Client) Ping(ctx context.Context) error {
	err := c.call(ctx, header{typ: cmdCache}, nil, nil)
	if refused := (*ServerError)(nil); err != nil && !errors.As(err, &refused) {
		return fmt.Errorf("ping: %w", err)
	}
	return nil
}
