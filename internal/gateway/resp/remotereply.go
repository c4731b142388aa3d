package resp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The gateway reads only the beginning of a large reply of a remote primary. It passes the rest on in parts, as the client
// takes them (transfer.go). The command cannot be repeated after that, so a failure ends the client's connection.

// replyReader reads one reply.
type replyReader struct {
	r       *bufio.Reader
	values  int           // So many values have not begun yet.
	bytes   int           // So many bytes of the present value are still to come.
	pending []byte        // These bytes did not fit into the last Read.
	done    chan struct{} // If this is not nil, it is closed when r is free for the next reply.

	beforeEnd func() // If this is not nil, Read calls it before it returns the last bytes.
}

// appendReply appends the next reply as it is.
func appendReply(out []byte, r *bufio.Reader) ([]byte, error) {
	return (&replyReader{r: r, values: 1}).appendUpTo(out, math.MaxInt)
}

// beginReply is appendReply for about outPause bytes. It returns the rest of a larger reply, unless that is a push.
func beginReply(out []byte, r *bufio.Reader) (_ []byte, rest *replyReader, err error) {
	from, reply := len(out), replyReader{r: r, values: 1}
	out, err = reply.appendUpTo(out, from+outPause)
	if err == nil && out[from] == '>' {
		out, err = reply.appendUpTo(out, math.MaxInt)
	}
	if err != nil || reply.ended() {
		return out, nil, err
	}
	return out, &replyReader{r: r, values: reply.values, bytes: reply.bytes}, nil
}

func (s *replyReader) ended() bool { return s.values == 0 && s.bytes == 0 }

// appendUpTo appends more of the reply, until that ends or out has reached a length.
func (s *replyReader) appendUpTo(out []byte, length int) (_ []byte, err error) {
	for err == nil && !s.ended() && len(out) < length {
		if s.bytes == 0 {
			out, err = s.appendLine(out)
			continue
		}
		from, n := len(out), min(s.bytes, length-len(out))
		out, s.bytes = slices.Grow(out, n)[:from+n], s.bytes-n
		_, err = io.ReadFull(s.r, out[from:])
	}
	if s.done != nil && s.ended() && err == nil {
		close(s.done)
		s.done = nil
	}
	return out, err
}

// appendLine appends the first line of a value.
func (s *replyReader) appendLine(out []byte) ([]byte, error) {
	from := len(out)
	for more := true; more; {
		line, err := s.r.ReadSlice('\n')
		out = append(out, line...)
		if more = errors.Is(err, bufio.ErrBufferFull); err != nil && !more {
			return out, err
		}
	}
	line := out[from:]
	if len(line) < 3 {
		return out, fmt.Errorf("reply %q: %w", line, atoll.ErrCorrupt)
	}
	s.values--
	n, _ := strconv.Atoi(string(line[1 : len(line)-2])) // Nothing follows -1 and what is no number.
	switch kind := line[0]; {
	case n < 0:
	case kind == '$' || kind == '=' || kind == '!':
		s.bytes = n + 2
	case kind == '*' || kind == '~' || kind == '>':
		s.values += n
	case kind == '%':
		s.values += 2 * n
	}
	return out, nil
}

// Read implements io.Reader. It returns io.EOF with the last bytes of the reply, and only then.
func (s *replyReader) Read(p []byte) (n int, err error) {
	if len(s.pending) == 0 {
		if s.pending, err = s.appendUpTo(p[:0:len(p)], max(len(p)-chunkSlack, 1)); err != nil {
			return 0, fmt.Errorf("read a reply of the primary: %v: %w", err, atoll.ErrUnreachable)
		}
	}
	n = copy(p, s.pending)
	if s.pending = s.pending[n:]; len(s.pending) == 0 && s.ended() {
		if s.beforeEnd != nil {
			s.beforeEnd()
		}
		return n, io.EOF
	}
	return n, nil
}

// Close does nothing, because the session ends with its client.
func (s *replyReader) Close() {}

// begunReply is the result of beginReply.
type begunReply struct {
	head []byte
	rest *replyReader
}

// handOver gives a reply of a session that tracks keys to whoever asks for it, and waits until its rest has been read.
func (f *far) handOver(life context.Context, reply begunReply) {
	var done chan struct{}
	if reply.rest != nil {
		done = make(chan struct{})
		reply.rest.done = done
	}
	select {
	case f.replies <- reply:
	case <-life.Done():
	}
	if done != nil {
		closedInTime(life, done)
	}
}

// holdRest appends as much of the rest of a reply as the session must hold. It returns the remainder, or nil.
func (f *far) holdRest(out []byte, rest *replyReader) (_ []byte, _ *replyReader, err error) {
	if f.mute {
		_, err = io.Copy(io.Discard, rest)
		return out, nil, err
	}
	length := f.holds
	if length == 0 || f.mixed {
		length = math.MaxInt
	}
	if out, err = rest.appendUpTo(out, length); err != nil || rest.ended() {
		return out, nil, err
	}
	return out, rest, nil
}
