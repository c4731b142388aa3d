package pebblefs

import (
	"errors"
	"io"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// aheadBytes is how much of a file is read at once for who goes through it. Volumes keep reads
// of that size out of their cache.
const aheadBytes = 512 << 10

// sequential is a table that Pebble says it will go through, as in a compaction. It asks for one
// block of some KiB after the other, and counts on the system to read ahead. Tables never change.
type sequential struct {
	*file
	mu   sync.Mutex
	buf  *host.Buffer // nil before the first read
	have []byte       // in buf
	at   int64        // where that is in the file
}

// ReadAt implements io.ReaderAt.
func (s *sequential) ReadAt(p []byte, off int64) (int, error) {
	if len(p) > aheadBytes/2 || off < 0 {
		return s.file.ReadAt(p, off)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if off < s.at || off+int64(len(p)) > s.at+int64(len(s.have)) {
		if s.buf == nil {
			s.buf = host.Alloc(aheadBytes)
		}
		s.at, s.have = off&^(atoll.BlockSize-1), nil
		n, err := s.file.ReadAt(s.buf.Bytes(), s.at)
		if errors.Is(err, atoll.ErrCorrupt) { // The damage may lie beyond what was asked for.
			return s.file.ReadAt(p, off)
		}
		if err != nil && err != io.EOF {
			return 0, err
		}
		s.have = s.buf.Bytes()[:n]
	}
	n := copy(p, s.have[min(off-s.at, int64(len(s.have))):])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Close implements vfs.File.
func (s *sequential) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buf != nil {
		s.buf.Release()
	}
	s.buf, s.have = nil, nil
	return s.file.Close()
}
