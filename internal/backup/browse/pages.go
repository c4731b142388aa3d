package browse

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	renewEvery = remote.LeaseTime / 24
	// releaseTimeout bounds how long an unreachable store delays the closing of a copy.
	releaseTimeout = 5 * time.Second
)

// recordOf returns the record that stands for a copy. Its ID is the same at every server, so a
// mount that reconnects can tell whether it has the same data.
func recordOf(at catalog.Remote, c offsite.Copy) (catalog.Medium, error) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", at.Name, at.Created.UnixNano(), c.ID))
	rec := catalog.Medium{
		ID: atoll.MediumID(binary.LittleEndian.Uint64(sum[:])), Name: c.Label() + "@" + at.Name,
		Kind: c.Meta.Layout.Kind, Size: c.Size, Owner: catalog.Root,
	}
	err := settings.Create(&rec, settings.Settings{Keyspace: c.Meta.Layout.Keyspace, Redundancy: catalog.Policy{Replicas: 1}}, nil)
	return rec, err
}

// pages is an open copy with its lease.
type pages struct {
	*remote.Reader
	store  *offsite.Store
	stored offsite.Copy
	rec    catalog.Medium
	log    *slog.Logger

	freeSlot     func()
	reader       uint64 // reader identifies the lease.
	stopRenewing func() // stopRenewing is nil at a read-only remote, which takes no leases.
}

func (b *Browser) openPages(ctx context.Context, at catalog.Remote, c offsite.Copy, rec catalog.Medium) (mediaset.Pages, error) {
	if err := b.takeSlot(ctx); err != nil {
		return nil, err
	}
	store, err := offsite.OpenCounted(ctx, at, b.read.Add)
	if err != nil {
		<-b.slots
		return nil, err
	}
	p := &pages{store: store, freeSlot: sync.OnceFunc(func() { <-b.slots }), stored: c, rec: rec, log: b.opts.Log.With("copy", rec.Name), reader: rand.Uint64()}
	if !at.ReadOnly {
		p.renew(ctx) // The lease comes first, so that the reader checks that the copy was still there.
		p.stopRenewing = periodic.Tick(renewEvery, p.renew)
	}
	if p.Reader, err = store.NewReader(ctx, c.ID, b.opts.Memory); err != nil {
		p.closeStore(ctx)
		return nil, err
	}
	return p, nil
}

// renew takes or renews the lease. A failure is only logged, because a full store must stay readable.
func (p *pages) renew(ctx context.Context) {
	if err := p.store.Lease(ctx, p.stored.ID, p.reader); err != nil && ctx.Err() == nil {
		p.log.Warn("lease not stored; retention may delete the copy while it is read", "err", err)
	}
}

// Info implements volume.Pages.
func (p *pages) Info() catalog.Medium { return p.rec }

// Version implements volume.Pages.
func (p *pages) Version() medium.Version {
	c := p.stored
	return medium.Version{Number: c.Meta.Version, Name: c.Meta.VersionName, Memo: c.Meta.Memo, Time: c.Time, Size: c.Size, Used: c.Meta.Used}
}

// Close implements mediaset.Pages.
func (p *pages) Close(ctx context.Context) error {
	p.Reader.Close()
	p.closeStore(ctx)
	return nil
}

func (p *pages) closeStore(ctx context.Context) {
	defer p.freeSlot()
	defer p.store.Close()
	if p.stopRenewing == nil {
		return
	}
	p.stopRenewing()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if err := p.store.Release(ctx, p.stored.ID, p.reader); err != nil {
		p.log.Info("lease not released; it will expire", "err", err)
	}
}
