package diskimage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxSpool bounds a temporary copy: the largest volume, and as much again for tables and snapshots.
const maxSpool = 2 * atoll.MaxVolumeSize

// spool is a sparse copy of a stream in a temporary file.
type spool struct {
	*os.File
	size     int64
	unlinked bool
}

func newSpool(ctx context.Context, r io.Reader) (*spool, error) {
	f, err := createTemp()
	if err != nil {
		return nil, spoolError(err)
	}
	// Where an open file can be removed, not even a killed process leaves it behind.
	s := &spool{File: f, unlinked: os.Remove(f.Name()) == nil}
	if err := s.fill(ctx, r); err != nil {
		return nil, errors.Join(err, s.remove())
	}
	return s, nil
}

// createTemp prefers /var/tmp to the default /tmp, which is often in memory.
func createTemp() (*os.File, error) {
	const pattern = "atoll-image-"
	if os.Getenv("TMPDIR") == "" && runtime.GOOS != "windows" {
		if f, err := os.CreateTemp("/var/tmp", pattern); err == nil {
			return f, nil
		}
	}
	return os.CreateTemp("", pattern)
}

func (s *spool) fill(ctx context.Context, r io.Reader) error {
	buffer, zeros := make([]byte, bufferSize), make([]byte, bufferSize)
	for ctx.Err() == nil {
		n, err := io.ReadFull(r, buffer)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		if s.size+int64(n) > maxSpool {
			return fmt.Errorf("a qcow2 stream of more than %d TiB: %w", maxSpool>>40, atoll.ErrTooLarge)
		}
		if !bytes.Equal(buffer[:n], zeros[:n]) {
			if _, err := s.WriteAt(buffer[:n], s.size); err != nil {
				return spoolError(err)
			}
		}
		s.size += int64(n)
		if err != nil {
			return spoolError(s.Truncate(s.size))
		}
	}
	return ctx.Err()
}

func (s *spool) remove() error {
	err := s.Close()
	if !s.unlinked {
		err = errors.Join(err, os.Remove(s.Name()))
	}
	return err
}

func spoolError(err error) error {
	kind := atoll.ErrIO
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ENOSPC):
		kind = atoll.ErrNoSpace
	}
	return fmt.Errorf("a piped or compressed qcow2 image needs a temporary copy; set TMPDIR to a directory with space for it: %v: %w", err, kind)
}
