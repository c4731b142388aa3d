package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/atollstore/atoll/internal/gateway/nbd"
)

const (
	writebackVolume = "writeback"
	guestVolume     = "guest"
	blocksEach      = 256 // Each client owns this many blocks of the volume.
)

func (l *Load) addBlocks(ctx context.Context, seed uint64) error {
	if _, err := l.c.Servers[0].Atoll(ctx, "volume", "create", writebackVolume, "16M", "--cache", "volatile"); err != nil {
		return err
	}
	for i, s := range []*Server{l.c.Servers[1], l.c.Servers[3]} {
		l.add("writeback volume", s, 20*time.Millisecond, &blockClient{
			volumeConn: volumeConn{c: l.c, at: s, volume: writebackVolume}, seed: seed, first: i * blocksEach, rng: rand.New(rand.NewPCG(seed, uint64(i))),
		})
	}
	if _, err := l.c.Servers[0].Atoll(ctx, "volume", "create", guestVolume, "16M"); err != nil {
		return err
	}
	l.add("guest's volume", l.c.Servers[1], 50*time.Millisecond, &blockClient{
		volumeConn: volumeConn{c: l.c, at: l.c.Servers[1], volume: guestVolume}, guest: true, seed: seed, rng: rand.New(rand.NewPCG(seed, 2)),
	})
	return nil
}

// blockClient writes and zeroes its own blocks of a writeback volume and flushes.
// It stays with one gateway, so a write that it abandoned must never come back
// over a later one that was flushed.
type blockClient struct {
	volumeConn
	guest  bool // A guest reconnects without replay, as QEMU does, so it relies on every acknowledged write and needs no flush.
	seed   uint64
	first  int
	rng    *rand.Rand
	stamp  uint64
	blocks [blocksEach]cell
}

// dialVolume connects to a volume at a gateway, from the clients' host.
func (c *Cluster) dialVolume(ctx context.Context, s *Server, name string) (*nbd.Client, error) {
	return nbd.Dial(ctx, c.URI(s, name), nbd.DialOptions{TLS: c.keys.client, DialContext: c.Clients.Dial})
}

// volumeConn is a connection to a volume that is made on demand.
type volumeConn struct {
	c      *Cluster
	at     *Server
	volume string
	conn   *nbd.Client
}

func (b *volumeConn) connect(ctx context.Context) (err error) {
	if b.conn == nil {
		b.conn, err = b.c.dialVolume(ctx, b.at, b.volume)
	}
	return err
}

func (b *volumeConn) disconnect() {
	if b.conn != nil {
		b.conn.Close()
		b.conn = nil
	}
}

func (b *blockClient) step(ctx context.Context) error {
	if err := b.connect(ctx); err != nil {
		return err
	}
	i := b.rng.IntN(blocksEach)
	model, off := &b.blocks[i], int64(b.first+i)*blockBytes
	var stamp uint64
	var err error
	if b.rng.IntN(4) == 0 {
		err = b.conn.Zero(ctx, off, blockBytes, true, false)
	} else {
		b.stamp++
		stamp = b.stamp
		p := make([]byte, blockBytes)
		fillStamp(p, b.seed, b.first+i, stamp)
		err = b.conn.WriteAt(ctx, p, off, false)
	}
	if err == nil && !b.guest {
		err = b.conn.Flush(ctx)
	}
	if err != nil {
		model.unknown = append(model.unknown, stamp)
		return err
	}
	*model = cell{durable: stamp}
	return b.read(ctx, b.rng.IntN(blocksEach), 1)
}

func (b *blockClient) verify(ctx context.Context) error {
	if err := b.connect(ctx); err != nil {
		return err
	}
	return b.read(ctx, 0, blocksEach)
}

func (b *blockClient) read(ctx context.Context, from, n int) error {
	p := make([]byte, n*blockBytes)
	if err := b.conn.ReadAt(ctx, p, int64(b.first+from)*blockBytes); err != nil {
		return err
	}
	for i := from; i < from+n; i, p = i+1, p[blockBytes:] {
		stamp, err := readStamp(p[:blockBytes], b.seed, b.first+i)
		if err != nil {
			return wrongf("%v", err)
		}
		if err := b.blocks[i].saw(stamp); err != nil {
			return fmt.Errorf("block %d: %w", b.first+i, err)
		}
	}
	return nil
}
