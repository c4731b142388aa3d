package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	sdk "github.com/atollstore/atoll"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// smallMedia creates many media of every kind, writes 4 KiB to each and kills a
// server. At the end each is read through another server, and deleted.
func (n *Nemesis) smallMedia(ctx context.Context) (string, undo, error) {
	seed := n.rng.Uint64()
	all := make([]smallMedium, n.SmallMedia)
	for i := range all {
		all[i] = smallMedium{
			c: n.c, name: fmt.Sprintf("small-%08x-%d", uint32(seed), i), kind: []string{"volume", "fs", "db"}[i%3],
			writer: n.any(n.c.Servers), reader: n.any(n.c.Servers), content: make([]byte, blockBytes),
		}
		fillStamp(all[i].content, seed, i, 1)
	}
	if err := eachMedium(ctx, all, "created", (*smallMedium).create); err != nil {
		return "", nil, err
	}
	victim := n.any(n.c.Servers)
	victim.Kill()
	return fmt.Sprintf("%d media written, then SIGKILL of %s", len(all), victim.Name), func(ctx context.Context) error {
		if err := n.c.StartAll(ctx); err != nil {
			return err
		}
		if err := eachMedium(ctx, all, "read", (*smallMedium).read); err != nil {
			return err
		}
		return eachMedium(ctx, all, "deleted", (*smallMedium).remove)
	}, nil
}

// eachMedium calls fn for all media, several at a time, and retries what is not
// a wrong answer.
func eachMedium(ctx context.Context, all []smallMedium, what string, fn func(*smallMedium, context.Context) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(8)
	for i := range all {
		g.Go(func() error {
			var wrong error
			_, err := rig.Eventually(ctx, time.Minute, all[i].kind+" "+all[i].name+" is "+what, func(ctx context.Context) error {
				err := fn(&all[i], ctx)
				if errors.Is(err, errWrong) {
					wrong, err = err, nil
				}
				return err
			})
			return errors.Join(err, wrong)
		})
	}
	return g.Wait()
}

type smallMedium struct {
	c              *Cluster
	name, kind     string
	writer, reader *Server
	content        []byte
}

func (m *smallMedium) create(ctx context.Context) error {
	c, err := api.NewClient(m.writer.Socket(), api.Credential{}, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	req := &atollv1.CreateVolumeRequest{Name: m.name, Kind: m.kind}
	if m.kind == "volume" {
		req.SizeBytes = 1 << 30
	}
	if _, err := c.Volumes.CreateVolume(ctx, req); err != nil && !errors.Is(err, atoll.ErrExist) {
		return err
	}
	_, err = m.access(ctx, m.writer, m.content)
	return err
}

func (m *smallMedium) read(ctx context.Context) error {
	got, err := m.access(ctx, m.reader, nil)
	if err == nil && !bytes.Equal(got, m.content) {
		return wrongf("%s %s holds %d bytes that are not those written", m.kind, m.name, len(got))
	}
	return err
}

// access writes the medium's content durably, or reads it when write is nil.
func (m *smallMedium) access(ctx context.Context, s *Server, write []byte) ([]byte, error) {
	switch m.kind {
	case "volume":
		conn, err := m.c.dialVolume(ctx, s, m.name)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		if write != nil {
			return nil, conn.WriteAt(ctx, write, 0, true)
		}
		p := make([]byte, blockBytes)
		return p, conn.ReadAt(ctx, p, 0)
	case "fs":
		c, err := sdk.Dial(ctx, sdk.Options{Server: s.Socket()})
		if err != nil {
			return nil, err
		}
		defer c.Close()
		if write != nil {
			return nil, c.Files(ctx, m.name).WriteFile("content", write, 0o644)
		}
		return c.Files(ctx, m.name).ReadFile("content")
	}
	r := redisConn{at: s}
	defer r.disconnect()
	conn := r.redis().Conn()
	defer conn.Close()
	if err := conn.Do(ctx, "SELECT", m.name).Err(); err != nil {
		return nil, err
	}
	if write != nil {
		return nil, conn.Set(ctx, "content", write, 0).Err()
	}
	return conn.GetRange(ctx, "content", 0, -1).Bytes()
}

func (m *smallMedium) remove(ctx context.Context) error {
	c, err := sdk.Dial(ctx, sdk.Options{Server: m.reader.Socket()})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Remove(ctx, m.name, true); !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	return nil
}
