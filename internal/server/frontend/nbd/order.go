package nbd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/route"
)

// A plain client has no identity, so any new connection may be that of a client which has left writes
// behind at another gateway. It is admitted only after each other gateway of the volume has drained
// its connections (drain.go) or has been fenced.
//
// A fence marks the gateway's record and then ends its connection at the primary. A gateway reads its
// record after it connects to a primary and before it sends anything. So it either sees the mark or
// loses that connection, however long it pauses in between.

// unregisterTimeout bounds the removal of a gateway's own record.
const unregisterTimeout = time.Second

// errGatewayFenced is not an ErrFenced, because the search for a primary would retry that.
var errGatewayFenced = fmt.Errorf("the volume was opened at another server while this one did not answer: %w", atoll.ErrConflict)

func (f *FailoverDevice) record() catalog.VolumeGateway {
	self := f.set.s.env.Session().Process()
	return catalog.VolumeGateway{Volume: f.Rec.ID, ID: f.id, Wire: self.Wire, Started: self.Started}
}

// isImport reports whether the clients belong to an import, which never reconnects.
func (f *FailoverDevice) isImport() bool { return strings.Contains(f.export, "@@") }

// register runs after each connection to a primary. It stores the gateway's record the first time,
// and later checks that the gateway has not been fenced.
func (f *FailoverDevice) register(ctx context.Context) error {
	if f.isImport() {
		return nil
	}
	if f.registered.Load() {
		_, err := f.otherGateways(ctx)
		return err
	}
	env := f.set.s.env
	err := retryTransient(ctx, func() error { return env.Catalog.AddVolumeGateway(ctx, f.record()) })
	f.registered.Store(err == nil)
	if errors.Is(err, atoll.ErrNoSpace) { // Open volumes stay usable while etcd is full.
		env.Log.Warn("gateway not recorded; its clients must reconnect at this server only", "medium", f.Rec.ID, "err", err)
		return nil
	}
	return err
}

// unregister removes the record after the last client has left. If a write may still be on its way
// to the primary, the record stays, and the volume's next client fences it.
func (f *FailoverDevice) unregister() {
	defer f.set.byID.Delete(f.id)
	if !f.registered.Load() || f.Lost.Load() || f.set.life.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(f.set.life, unregisterTimeout)
	defer cancel()
	if f.set.stopping.Load() { // The client of an exclusive volume may be waiting for this server's restart.
		if rec, err := f.set.s.env.Catalog.Medium(ctx, f.Rec.ID); err == nil && settings.Of(rec).Exclusive {
			return
		}
	}
	_ = f.set.s.env.Catalog.RemoveVolumeGateway(ctx, f.record()) // The volume's next client removes it otherwise.
}

// otherGateways lists the volume's other gateways. If this one was fenced, it disconnects the clients and fails.
func (f *FailoverDevice) otherGateways(ctx context.Context) ([]catalog.VolumeGateway, error) {
	registered := f.registered.Load()
	list, err := f.set.s.env.Catalog.VolumeGateways(ctx, f.Rec.ID)
	if err != nil {
		return nil, err
	}
	own := func(g catalog.VolumeGateway) bool { return g.ID == f.id }
	if i := slices.IndexFunc(list, own); registered && (i < 0 || list[i].Fenced) {
		f.giveUp(errGatewayFenced)
		return nil, errGatewayFenced
	}
	return slices.DeleteFunc(list, own), nil
}

// awaitOtherGateways returns once no write that a client has abandoned at another gateway can still be applied.
func (f *FailoverDevice) awaitOtherGateways(ctx context.Context) error {
	if f.isImport() {
		return nil
	}
	heard := map[atoll.UUID]*time.Time{} // Each gateway last replied, or was first asked, at this time.
	return retryTransient(ctx, func() error {
		others, err := f.otherGateways(ctx)
		if err != nil {
			return err
		}
		var group errgroup.Group
		for _, g := range others {
			if now := time.Now(); heard[g.ID] == nil {
				heard[g.ID] = &now
			}
			last := heard[g.ID]
			group.Go(func() error { return f.set.drainOrFence(ctx, g, last) })
		}
		return group.Wait()
	})
}

// retryTransient repeats an idempotent try while it fails for a reason that a failover may remove.
func retryTransient(ctx context.Context, try func() error) error {
	return await.Primary(ctx, true, func() (await.Outcome, error) {
		err := try()
		return await.Unknown.If(await.PrimaryLost(err) || isTransient(err) || errors.Is(err, atoll.ErrBusy)), err
	})
}

// stateOf asks a gateway to drain, directly or through the primary. It returns ErrBusy if the new
// client must wait. heard is the time of the gateway's last reply.
func (fs *followers) stateOf(ctx context.Context, g catalog.VolumeGateway, heard *time.Time) (state gatewayState, err error) {
	state = fs.askToDrain(ctx, g)
	if state == gatewaySilent && fs.serverOf(g) != nil {
		err = fs.atFencingPrimary(ctx, g, state, func(_ *route.Local, remote *route.Remote) error {
			self := fs.s.env.Session().ID()
			primary := self
			if remote != nil {
				primary, state = remote.Process.ID, drainRequest{g.ID, g.Volume}.send(ctx, remote)
			}
			server := fs.serverOf(g)
			if state != gatewaySilent || server == nil || mayFence(fs.s.env.Catalog.State(), self, primary, server.Process.ID, time.Since(*heard)) {
				return nil
			}
			return fmt.Errorf("it has a lease but does not answer: %w", atoll.ErrBusy)
		})
	}
	if state == gatewayBusy {
		*heard, err = time.Now(), fmt.Errorf("they still run: %w", atoll.ErrBusy)
	}
	return state, err
}

// mayFence reports whether self may fence a silent gateway that has a lease. It may do so immediately if the
// links put the blame on that gateway. Otherwise the primary gets time to move to a server that reaches it.
func mayFence(st *catalog.State, self, primary, gateway atoll.UUID, silence time.Duration) bool {
	links, own, p, g := st.Links(), st.Processes[self], st.Processes[primary], st.Processes[gateway]
	if !p.Linked(&g) && links.Outranked(gateway) && !links.Outranked(primary) {
		return true
	}
	return silence > reconnectTimeout && !links.CutOff(self) && own.Reaches(p.Wire)
}

// markFenced marks a gateway's record. If etcd is full it deletes the record, which the gateway takes
// for a mark. Other new clients then no longer wait, so the gateway's connection ends first.
func (fs *followers) markFenced(ctx context.Context, g catalog.VolumeGateway, local *route.Local, primary *route.Remote) error {
	cat := fs.s.env.Catalog
	if err := cat.FenceVolumeGateway(ctx, g); !errors.Is(err, atoll.ErrNoSpace) {
		return err
	}
	if err := fs.endConnection(ctx, g, local, primary); err != nil {
		return err
	}
	return cat.RemoveVolumeGateway(ctx, g)
}

func (fs *followers) drainOrFence(ctx context.Context, g catalog.VolumeGateway, heard *time.Time) error {
	state, err := fs.stateOf(ctx, g, heard)
	if err != nil {
		return fmt.Errorf("wait for the earlier requests of gateway %s: %w", g.Wire, err)
	}
	if state == gatewayDrained {
		return nil
	}
	// The primary is looked up twice, because only a lookup after the mark is sure to find the gateway's last one.
	err = fs.atFencingPrimary(ctx, g, state, func(l *route.Local, r *route.Remote) error { return fs.markFenced(ctx, g, l, r) })
	if err == nil {
		err = fs.atFencingPrimary(ctx, g, state, func(l *route.Local, r *route.Remote) error { return fs.endConnection(ctx, g, l, r) })
	}
	if err != nil {
		return fmt.Errorf("fence the earlier writes of gateway %s: %w", g.Wire, err)
	}
	fs.s.env.Log.Info("gateway fenced", "medium", g.Volume, "server", g.Wire)
	return fs.s.env.Catalog.RemoveVolumeGateway(ctx, g)
}

// atFencingPrimary calls fn with the volume or its remote primary. It returns ErrBusy if the primary
// is the silent gateway itself, whose writes pass no connection, so that only a takeover fences them.
func (fs *followers) atFencingPrimary(ctx context.Context, g catalog.VolumeGateway, state gatewayState, fn func(*route.Local, *route.Remote) error) error {
	local, remote, err := fs.s.env.Router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Write, Kind: catalog.KindVolume, ID: g.Volume})
	if err != nil {
		return err
	}
	primary := fs.s.env.Session().Process()
	if remote != nil {
		primary = remote.Process
	} else {
		defer local.Leave()
	}
	if state == gatewaySilent && g.RunsAt(primary) {
		return fmt.Errorf("it is the volume's primary and does not answer: %w", atoll.ErrBusy)
	}
	return fn(local, remote)
}

// endConnection connects to the primary as the gateway's last generation. The primary then closes the
// gateway's own connection and waits for its requests.
func (fs *followers) endConnection(ctx context.Context, g catalog.VolumeGateway, local *route.Local, primary *route.Remote) (err error) {
	last := nbd.Attachment{Volume: g.Volume, ID: g.ID, Generation: math.MaxUint64, Gateway: true}
	if primary != nil {
		var remote *remoteDevice
		if remote, err = fs.dialWith(ctx, primary, primary.Rec.Name, nbd.DialOptions{Attachment: &last}); err == nil {
			remote.close()
		}
	} else if local.Open != nil { // A mirror has no writers.
		ended := make(chan struct{})
		close(ended)
		_, err = export.Of(local.Open).Connect(ctx, &nbd.Session{Attachment: last, Ended: ended, Hangup: func() {}})
	}
	if errors.Is(err, atoll.ErrConflict) {
		return fmt.Errorf("another server is fencing it: %w", atoll.ErrBusy)
	}
	return err
}

// removeOrphanRecords deletes the records that crashed gateways have left for volumes that no longer
// exist. It ignores errors, because every start of a server repeats it.
func (fs *followers) removeOrphanRecords() {
	cat := fs.s.env.Catalog
	list, _ := cat.VolumeGateways(fs.life, 0)
	for _, g := range list {
		if _, err := cat.Medium(fs.life, g.Volume); errors.Is(err, atoll.ErrNotExist) {
			_ = cat.RemoveVolumeGateway(fs.life, g)
		} else if err != nil {
			return
		}
	}
}
