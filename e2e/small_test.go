package e2e_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// smallMedia writes and reads 4 KiB in media of all three kinds.
type smallMedia struct {
	sdk   *atoll.Client
	api   *api.Client
	redis string
}

func dialSmall(t *testing.T, s *server, redisAddr string) *smallMedia {
	t.Helper()
	sdk, err := atoll.Dial(t.Context(), atoll.Options{Server: s.socket(), Connections: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = sdk.Close() })
	c, err := api.NewClient(s.socket(), api.Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return &smallMedia{sdk, c, redisAddr}
}

// use reads medium i and compares, after creating and writing it if asked to.
func (m *smallMedia) use(ctx context.Context, i int, write bool) (err error) {
	name, want, got := fmt.Sprint("m", i), make([]byte, 4096), make([]byte, 4096)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(name))).Read(want)
	req := &atollv1.CreateVolumeRequest{Name: name, Kind: []string{"", "fs", "db"}[i%3]}
	if req.Kind == "" {
		req.SizeBytes = 1 << 30
	}
	if write {
		if _, err := m.api.Volumes.CreateVolume(ctx, req); err != nil {
			return err
		}
	}
	switch req.Kind {
	case "":
		v, oerr := m.sdk.Open(ctx, name)
		if oerr != nil {
			return oerr
		}
		if write {
			_, err = v.WriteAt(want, 0)
			err = errors.Join(err, v.Flush(ctx))
		}
		_, rerr := v.ReadAt(got, 0)
		err = errors.Join(err, rerr, v.Close())
	case "fs":
		if write {
			err = m.sdk.Files(ctx, name).WriteFile("f", want, 0o644)
		}
		if err == nil {
			got, err = m.sdk.Files(ctx, name).ReadFile("f")
		}
	case "db":
		c := redis.NewClient(&redis.Options{Addr: m.redis, PoolSize: 1, MaxRetries: -1, ReadTimeout: patience})
		defer c.Close()
		if err = c.Do(ctx, "SELECT", name).Err(); err == nil && write {
			err = c.Set(ctx, "k", want, 0).Err()
		}
		if err == nil {
			got, err = c.Get(ctx, "k").Bytes()
		}
	}
	if err == nil && !bytes.Equal(got, want) {
		err = errors.New("wrong contents")
	}
	return err
}

func (m *smallMedia) useAll(t *testing.T, from, to int, write bool) {
	t.Helper()
	g, ctx := errgroup.WithContext(t.Context())
	g.SetLimit(32)
	for i := from; i < to; i++ {
		g.Go(func() error {
			if err := m.use(ctx, i, write); err != nil {
				return fmt.Errorf("medium %d: %w", i, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// used returns the bytes in use on the fullest node.
func (m *smallMedia) used(t *testing.T) (peak int64) {
	t.Helper()
	resp, err := m.api.Cluster.ListNodes(t.Context(), &atollv1.ListNodesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range resp.Nodes {
		peak = max(peak, n.TotalBytes-n.FreeBytes)
	}
	return peak
}

// Media with 4 KiB each survive SIGKILL and take so little that 3,000 leave 80 % of disks of 2 GiB free. The test is
// slow with any number of media, as it waits for idle media to be closed.
func TestSmallMedia(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	count := rounds(90, 3000)
	if n, err := strconv.Atoi(os.Getenv("ATOLL_SMALL_MEDIA")); err == nil {
		count = n
	}
	addr := fmt.Sprint("127.0.0.1:", freePorts(t, 1))
	s := startServer(t, "--disk-limit", "2G", "--redis", addr, "--log-level", "warn")
	dialSmall(t, s, addr).useAll(t, 0, count, true)
	s.kill()
	s.start()
	m := dialSmall(t, s, addr)
	m.useAll(t, 0, count, false)
	each, logged := int64(0), time.Time{}
	eventually(t, "80 % would be free with 3,000 media", func() bool {
		if each = m.used(t) / int64(count); time.Since(logged) > 10*time.Second {
			logged = time.Now()
			t.Logf("%d KiB for each medium", each>>10)
		}
		return each > 0 && each*3000 <= 2<<30/5
	})
	t.Logf("%d KiB for each medium at last", each>>10)
	m.useAll(t, 0, min(count, 1000), false)
	begun := time.Now()
	s.stop()
	t.Logf("stopped in %v with up to %d media open", time.Since(begun), min(count, 1000))
}
