package nbd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
)

// A client that reconnects and replays its writes names its attachment, so that the
// server can end the attachment's earlier connection first. This is an extension; a
// server that does not know it refuses the option and serves a plain client.
//
//	option 0x61744f41, before GO:
//	  volume id (64 bits), attachment id (128), generation (64), flags (32)
//	  flags: 1 read-only, 2 recorded in the catalog, 4 remove that record
//	  reply ACK
//	replies to GO:
//	  information 0x614f: the primary's epoch (64), and the epoch since which no
//	    acknowledged write was lost (64); sent only if the primary checks generations
//	  error 0xe1744f41: the attachment was fenced or removed
//
// All numbers are big-endian.
const (
	optAttach   = 0x61744f41
	repDetached = repErr | optAttach
	infoEpochs  = 0x614f

	attachReadOnly = 1
	attachRecorded = 2
	attachRelease  = 4

	attachBytes = 36
	epochsBytes = 16
)

// ErrDetached refuses an attachment for good. It is an atoll.ErrFenced.
var ErrDetached error = detachedError{}

type detachedError struct{}

func (detachedError) Error() string { return "the attachment was fenced" }
func (detachedError) Unwrap() error { return atoll.ErrFenced }

// Attachment identifies one connection of a block device.
type Attachment struct {
	// Volume is opened in the place of the export's name, which may have been reused.
	Volume atoll.MediumID
	ID     atoll.UUID
	// Generation rises with each attempt to connect.
	Generation uint64
	ReadOnly   bool
	// Recorded attachments are refused once the volume's record does not list them.
	Recorded bool
	// Release removes it from the record. The answer to that is ErrDetached.
	Release bool
}

// Epochs tell an attachment whether the writes that it has not flushed are still there.
type Epochs struct {
	Primary atoll.Epoch // 0: the server does not check generations
	Since   atoll.Epoch // what was acknowledged in this epoch or a later one is not lost
}

// Session is an attachment's connection as Exports.Open sees it.
type Session struct {
	Attachment
	// Hangup closes the connection. It does not wait.
	Hangup func()
	// Ended is closed when no request of the connection runs any more, nor will.
	Ended <-chan struct{}
}

type sessionKey struct{}

// SessionOf returns the attachment for which Exports.Open is called, nil for a plain client.
func SessionOf(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}

func appendAttachment(p []byte, a Attachment) []byte {
	var flags uint32
	for flag, set := range map[uint32]bool{attachReadOnly: a.ReadOnly, attachRecorded: a.Recorded, attachRelease: a.Release} {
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
	}
	return a, a.Volume != 0 && !a.ID.IsZero() && flags&^(attachReadOnly|attachRecorded|attachRelease) == 0
}

// optionAttach notes the attachment that GO is to open the export for.
func (c *conn) optionAttach(data []byte) error {
	a, ok := parseAttachment(data)
	if !ok {
		return c.replyError(optAttach, repInvalid, "malformed attachment")
	}
	c.neg.session = &Session{Attachment: a, Ended: c.ended, Hangup: func() {
		_ = c.raw.Close() // it may be closed already
		select {
		case c.hurried <- struct{}{}:
		default:
		}
	}}
	return c.reply(optAttach, repAck, nil)
}

func (c *conn) sendEpochs(opt uint32, e Epochs) error {
	if e.Primary == 0 {
		return nil
	}
	out := binary.BigEndian.AppendUint16(nil, infoEpochs)
	out = binary.BigEndian.AppendUint64(out, uint64(e.Primary))
	return c.reply(opt, repInfo, binary.BigEndian.AppendUint64(out, uint64(e.Since)))
}

func parseEpochs(p []byte) Epochs {
	return Epochs{Primary: atoll.Epoch(binary.BigEndian.Uint64(p)), Since: atoll.Epoch(binary.BigEndian.Uint64(p[8:]))}
}

// AwaitGone waits for the requests that lost connections still run on a device (N4). It is
// for an Exports.Open that gives out another device of the same volume.
func (s *Server) AwaitGone(ctx context.Context, dev Device) error { return s.awaitGone(ctx, dev) }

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
