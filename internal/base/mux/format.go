package mux

import (
	"bufio"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Version 1 of a link is a sequence of frames in each direction. TLS protects them, so they have no
// checksums. Numbers are big-endian.
//
//	frame = kind:1 stream:8 count:4 payload
//
//	kind      payload      meaning
//	1 open    count bytes  The dialer begins a stream with this greeting. It never reuses a number.
//	2 data    count bytes  These are the stream's next bytes. They use up as much credit.
//	3 credit  none         The receiver of the frame may send count more bytes.
//	4 finish  none         The sender has no more data, but still reads.
//	5 close   none         The sender has forgotten the stream, and ignores its frames.
//
// A payload has at most 32 KiB. An open frame grants 128 KiB of credit. The other side accepts the stream with
// its first credit, or refuses it with close. A frame that breaks these rules ends the link.

// Version is the version of the frames. The two sides agree on it before they start a link.
const Version = 1

const (
	headerBytes = 13
	maxPayload  = 32 << 10
	// window is how many unread bytes a stream holds, unless its reader expects more.
	window = 128 << 10
	// maxWindow is how many it holds in any case.
	maxWindow = 1 << 20
)

type kind byte

const (
	kindOpen kind = iota + 1
	kindData
	kindCredit
	kindFinish
	kindClose
)

type frame struct {
	kind    kind
	stream  uint64
	credit  int
	payload []byte
}

func (f frame) append(p []byte) []byte {
	p = binary.BigEndian.AppendUint64(append(p, byte(f.kind)), f.stream)
	p = binary.BigEndian.AppendUint32(p, uint32(f.credit+len(f.payload)))
	return append(p, f.payload...)
}

// readFrame returns the next frame. Its payload is valid until r is read again.
func readFrame(r *bufio.Reader) (frame, error) {
	header, err := take(r, headerBytes)
	if err != nil {
		return frame{}, err
	}
	f := frame{kind: kind(header[0]), stream: binary.BigEndian.Uint64(header[1:])}
	switch count := binary.BigEndian.Uint32(header[9:]); {
	case (f.kind == kindOpen || f.kind == kindData) && count <= maxPayload:
		f.payload, err = take(r, int(count))
	case f.kind == kindCredit && count <= maxWindow:
		f.credit = int(count)
	case (f.kind == kindFinish || f.kind == kindClose) && count == 0:
	default:
		err = fmt.Errorf("frame of kind %d with count %d: %w", f.kind, count, atoll.ErrCorrupt)
	}
	return f, err
}

// take consumes n bytes without copying them.
func take(r *bufio.Reader, n int) ([]byte, error) {
	p, err := r.Peek(n)
	if err == nil {
		_, err = r.Discard(n)
	}
	return p, err
}
