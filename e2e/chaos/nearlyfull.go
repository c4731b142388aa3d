package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	fillerVolume = "filler"
	fillerChunk  = 1 << 20
	brimFree     = 160 << 20 // The ballast file leaves this many bytes of each disk free.
	brimLimit    = 3 * time.Minute
)

// brim fills the cluster and keeps it at its limit: a volume takes all space,
// and gives a little back whenever it is refused. At the end everything must be
// readable while the cluster is full, and deleting the volume must be enough for
// all clients to write again.
func (n *Nemesis) brim(ctx context.Context) (string, undo, error) {
	for _, s := range n.c.Servers {
		if err := s.leaveFree(brimFree); err != nil {
			return "", nil, err
		}
	}
	f := &filler{volumeConn: volumeConn{c: n.c, at: n.any(n.c.Servers), volume: fillerVolume}, rng: rand.New(rand.NewPCG(n.rng.Uint64(), 0))}
	if _, err := f.at.Atoll(ctx, "volume", "create", fillerVolume, "4G", "--cache", "writethrough"); err != nil {
		return "", nil, err
	}
	_, err := rig.Eventually(ctx, brimLimit, "the cluster is full", func(ctx context.Context) error {
		if err := f.fill(ctx); !errors.Is(err, atoll.ErrNoSpace) {
			return err
		}
		return nil
	})
	if err != nil {
		return "", nil, err
	}
	what := fmt.Sprintf("full after %d MiB through %s", f.chunks, f.at.Name)
	hovering, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- f.hover(hovering) }()
	return what, func(ctx context.Context) error {
		stop()
		if err := <-done; err != nil {
			return err
		}
		return n.leaveBrim(ctx, f)
	}, nil
}

func (n *Nemesis) leaveBrim(ctx context.Context, f *filler) error {
	if err := n.Load.Verify(ctx, time.Minute); err != nil {
		return fmt.Errorf("on the full cluster: %w", err)
	}
	_, err := rig.Eventually(ctx, time.Minute, "a volume is deleted on the full cluster", func(ctx context.Context) error {
		_, err := f.at.Atoll(ctx, "volume", "rm", fillerVolume, "--now", "--yes")
		return err
	})
	if err != nil {
		return err
	}
	took, _, err := n.Load.Recovered(ctx, time.Minute)
	if err != nil {
		nodes, _ := f.at.Atoll(ctx, "node", "ls") // The list shows where the freed space went.
		return fmt.Errorf("after a volume was deleted: %w\n%s", err, nodes)
	}
	n.c.log.Info("all clients write again after a volume was deleted", "took", took, "refusals", f.refusals)
	var errs []error
	for _, s := range n.c.Servers {
		errs = append(errs, s.Empty())
	}
	return errors.Join(errs...)
}

// leaveFree fills the server's disk except for the given number of bytes. Empty undoes that.
func (s *Server) leaveFree(bytes int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(s.Disk, &st); err != nil {
		return fmt.Errorf("fill disk of %s: %w", s.Name, err)
	}
	if int64(st.Blocks)*int64(st.Bsize) > diskBytes {
		return fmt.Errorf("fill disk of %s: it is not one of its own", s.Name)
	}
	f, err := os.Create(filepath.Join(s.Disk, ballast))
	if err != nil {
		return fmt.Errorf("fill disk of %s: %w", s.Name, err)
	}
	defer f.Close()
	if err := unix.Fallocate(int(f.Fd()), 0, 0, max(int64(st.Bavail)*int64(st.Bsize)-bytes, 1)); err != nil {
		return fmt.Errorf("fill disk of %s: %w", s.Name, err)
	}
	return nil
}

// filler writes a volume from its start.
type filler struct {
	volumeConn
	rng      *rand.Rand
	chunks   int64 // chunks counts the chunks that were written.
	refusals int
}

// call runs one request, on a new connection if the last one broke.
func (f *filler) call(ctx context.Context, request func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := f.connect(ctx); err != nil {
		return err
	}
	if err = request(ctx); err != nil && !errors.Is(err, atoll.ErrNoSpace) {
		f.disconnect()
	}
	return err
}

// fill writes until the first error.
func (f *filler) fill(ctx context.Context) error {
	p := make([]byte, fillerChunk)
	for i := range p {
		p[i] = byte(i) | 1
	}
	for {
		if err := f.call(ctx, func(ctx context.Context) error { return f.conn.WriteAt(ctx, p, f.chunks*fillerChunk, true) }); err != nil {
			return err
		}
		f.chunks++
	}
}

// hover trims a few MiB and fills again until ctx ends. A trim that is refused
// for lack of space is an error.
func (f *filler) hover(ctx context.Context) error {
	defer f.disconnect()
	for retry.Sleep(ctx, 500*time.Millisecond) == nil {
		off, size := f.rng.Int64N(f.chunks+1)*fillerChunk, (1+f.rng.Int64N(8))*fillerChunk
		err := f.call(ctx, func(ctx context.Context) error { return f.conn.Trim(ctx, off, size, true) })
		if errors.Is(err, atoll.ErrNoSpace) {
			return fmt.Errorf("trim on the full cluster: %w", err)
		}
		if errors.Is(f.fill(ctx), atoll.ErrNoSpace) {
			f.refusals++
		}
	}
	return nil
}
