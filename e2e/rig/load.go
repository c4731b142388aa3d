package rig

import (
	"context"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// Copies and deep reads keep depth requests of requestBytes in flight for each volume.
const (
	depth        = 16
	requestBytes = 1 << 20
	requestTime  = 2 * time.Minute
)

// CreateVolumes creates n volumes with default settings, and returns their names.
func (s *Server) CreateVolumes(ctx context.Context, prefix string, n int, size int64) ([]string, error) {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint(prefix, i+1)
		if _, err := s.Atoll(ctx, "volume", "create", names[i], fmt.Sprintf("%dM", size>>20)); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// Open connects to a volume through the server's NBD socket, so that links carry only the cluster's traffic.
func (s *Server) Open(ctx context.Context, volume string) (*nbd.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	return nbd.Dial(ctx, s.VolumeURI(volume), nbd.DialOptions{Cached: true})
}

// VolumeURI names a volume at the server's NBD socket.
func (s *Server) VolumeURI(volume string) string {
	return "nbd+unix:///" + volume + "?socket=" + filepath.Join(s.Data, "nbd.sock")
}

// Copy fills the volumes concurrently and as fast as it can, and flushes them.
func (s *Server) Copy(ctx context.Context, volumes ...string) error {
	return s.sweep(ctx, volumes, func(ctx context.Context, c *nbd.Client, volume string, p []byte, off int64) error {
		for at := 0; at < len(p); at += blockBytes {
			repeatWord(p[at:at+blockBytes], stamp(volume, off+int64(at)))
		}
		return c.WriteAt(ctx, p, off, false)
	})
}

// Verify reads the volumes in the same way, and fails unless they hold what Copy wrote.
func (s *Server) Verify(ctx context.Context, volumes ...string) error {
	return s.sweep(ctx, volumes, func(ctx context.Context, c *nbd.Client, volume string, p []byte, off int64) error {
		if err := c.ReadAt(ctx, p, off); err != nil {
			return err
		}
		for at := 0; at < len(p); at += blockBytes {
			word, repeated := repeatedWord(p[at : at+blockBytes])
			if !repeated || word != stamp(volume, off+int64(at)) {
				return fmt.Errorf("wrong data at offset %d", off+int64(at))
			}
		}
		return nil
	})
}

// stamp returns the word that fills a volume's block.
func stamp(volume string, off int64) uint64 {
	return uint64(crc32.ChecksumIEEE([]byte(volume)))<<32 | uint64(off/blockBytes+1)
}

// request reads or writes p at an offset of a volume.
type request func(ctx context.Context, c *nbd.Client, volume string, p []byte, off int64) error

// sweep makes requests from the start of each volume to its end.
func (s *Server) sweep(ctx context.Context, volumes []string, fn request) error {
	var all errgroup.Group
	for _, volume := range volumes {
		all.Go(func() error {
			if err := s.sweepVolume(ctx, volume, fn); err != nil {
				return fmt.Errorf("volume %s at %s: %w", volume, s.Name, err)
			}
			return nil
		})
	}
	return all.Wait()
}

func (s *Server) sweepVolume(ctx context.Context, volume string, fn request) error {
	c, err := s.Open(ctx, volume)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stuck := time.AfterFunc(requestTime, cancel)
	defer stuck.Stop()
	var next atomic.Int64
	var workers errgroup.Group
	for range depth {
		workers.Go(func() error {
			p := make([]byte, requestBytes)
			for end := next.Add(requestBytes); end <= c.Size(); end = next.Add(requestBytes) {
				if err := fn(ctx, c, volume, p, end-requestBytes); err != nil {
					return err
				}
				stuck.Reset(requestTime)
			}
			return nil
		})
	}
	if err := workers.Wait(); err != nil {
		return err
	}
	return c.Flush(ctx)
}
