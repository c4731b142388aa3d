package chaos

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

const (
	roamingVolume   = "roaming"
	roamingDatabase = "db7"
	roamingNumber   = 7
	roamingBlocks   = 64 // A gateway reads so many blocks from its own replica.

	// roamingDelay is the setting follow-after of a cluster with roaming clients.
	roamingDelay = "2s"
)

// roamer is a medium's only client. Once the primary has followed it, it goes on to the next server.
type roamer struct {
	workload
	c        *Cluster
	medium   string
	at       **Server // at points to the workload's server.
	checked  time.Time
	arrivals *atomic.Int64
}

// AddRoaming adds a volume and a database whose primaries keep following their clients. It returns the
// counts of their moves, which include takeovers.
func (l *Load) AddRoaming(ctx context.Context, seed uint64) (moves *[2]atomic.Int64, err error) {
	first := l.c.Servers[0]
	for _, args := range [][]string{{"volume", "create", roamingVolume, "16M"}, {"db", "create", roamingDatabase}} {
		if _, err := first.Atoll(ctx, args...); err != nil {
			return nil, err
		}
	}
	blocks := &extentClient{blockClient: blockClient{volumeConn: volumeConn{c: l.c, at: first, volume: roamingVolume}, seed: seed}}
	keys := &pollingClient{counterClient{redisConn: redisConn{at: first, db: roamingNumber}}}
	moves = new([2]atomic.Int64)
	for i, r := range []*roamer{{workload: blocks, medium: roamingVolume, at: &blocks.at}, {workload: keys, medium: roamingDatabase, at: &keys.at}} {
		r.c, r.arrivals = l.c, &moves[i]
		l.runners = append(l.runners, &runner{name: "roaming client of " + r.medium, work: r, rest: 100 * time.Millisecond})
	}
	return moves, nil
}

func (r *roamer) step(ctx context.Context) error {
	if err := r.workload.step(ctx); err != nil || time.Since(r.checked) < time.Second {
		return err
	}
	r.checked = time.Now()
	at := *r.at
	if at.isPrimary(ctx, r.medium) {
		r.arrivals.Add(1)
		r.disconnect()
		*r.at = r.c.Servers[(slices.Index(r.c.Servers, at)+1)%len(r.c.Servers)]
	}
	return nil
}

// isPrimary reports whether the server is known to have a medium open.
func (s *Server) isPrimary(ctx context.Context, medium string) bool {
	var v *atollv1.Volume
	err := s.Call(ctx, func(ctx context.Context, c *api.Client) (err error) {
		v, err = c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: medium})
		return err
	})
	return err == nil && v.Server == s.Name
}

// extentClient reads one extent again and again, and sometimes rewrites it. Like a guest, it neither flushes nor replays.
type extentClient struct {
	blockClient
	steps int
}

func (e *extentClient) step(ctx context.Context) error {
	err := e.connect(ctx)
	e.steps++
	if err == nil && e.steps%8 == 1 {
		err = e.rewrite(ctx)
	}
	for i := 0; i < 4 && err == nil; i++ {
		err = e.read(ctx, 0, roamingBlocks)
	}
	return err
}

func (e *extentClient) rewrite(ctx context.Context) error {
	e.stamp++
	p := make([]byte, roamingBlocks*blockBytes)
	for i := range roamingBlocks {
		fillStamp(p[i*blockBytes:][:blockBytes], e.seed, i, e.stamp)
		e.blocks[i].unknown = append(e.blocks[i].unknown, e.stamp)
	}
	if err := e.conn.WriteAt(ctx, p, 0, false); err != nil {
		return err
	}
	for i := range roamingBlocks {
		e.blocks[i] = cell{durable: e.stamp}
	}
	return nil
}

// pollingClient reads its counter often enough to count as busy.
type pollingClient struct{ counterClient }

func (p *pollingClient) step(ctx context.Context) error {
	err := p.counterClient.step(ctx)
	for i := 0; i < 20 && err == nil; i++ {
		err = p.verify(ctx)
	}
	return err
}
