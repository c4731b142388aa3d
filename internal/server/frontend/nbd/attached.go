package nbd

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// openAttached opens a volume for a block device. Its connection is tied to one primary and
// ends with it: the device retries and replays by itself, which is safe because the primary
// sees its generation.
func (s *Frontend) openAttached(ctx context.Context, r route.Request, forwarded bool, c *nbd.Session) (nbd.Device, nbd.Info, error) {
	// A device soon gives a handshake up and begins another, which joins the same open. Across a broken link its leaving
	// goes unnoticed, so a longer wait would let abandoned handshakes take all connections.
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	_, version, importID := naming.SplitName(r.Name)
	r.ID = c.Volume
	rec, err := s.env.Router.Find(ctx, r)
	switch {
	case err != nil:
		return nil, nbd.Info{}, exports{s}.explain(ctx, err)
	case importID != "":
		return nil, nbd.Info{}, fmt.Errorf("attach an import: %w", atoll.ErrInvalid)
	case rec.State != catalog.MediumLive:
		return nil, nbd.Info{}, fmt.Errorf("volume %q was removed: %w", rec.Name, atoll.ErrNotExist)
	}
	if err := export.RequireRecorded(rec, c.Attachment); err != nil {
		return nil, nbd.Info{}, err
	}
	local, remote, err := s.env.Router.Open(ctx, r)
	info := nbd.Info{Name: rec.Name, Description: export.Describe(rec, 0), ReadOnly: c.ReadOnly}
	switch {
	case err != nil:
		return nil, nbd.Info{}, err
	case version == "" && local != nil && local.Open == nil: // A device that reconnects would get other data.
		local.Leave()
		return nil, nbd.Info{}, mediaset.RefuseReceiving(local.Rec)
	case version != "":
		return local.Device, local.Info, nil
	case remote != nil && forwarded:
		return nil, nbd.Info{}, fmt.Errorf("volume %q has its primary on server %s: %w", rec.Name, remote.Process.Host, atoll.ErrFenced)
	case remote != nil:
		return s.forwardAttached(ctx, remote, c, info)
	}
	if info.Epochs, err = export.Of(local.Open).Connect(ctx, c); err != nil {
		local.Leave()
		return nil, nbd.Info{}, err
	}
	s.hangupAfter(local.Open.Ended(), c)
	return local.Device, info, nil
}

// forwardAttached gives a block device a connection of its own to a remote primary.
func (s *Frontend) forwardAttached(ctx context.Context, primary *route.Remote, c *nbd.Session, info nbd.Info) (nbd.Device, nbd.Info, error) {
	remote, err := s.followers.dialWith(ctx, primary, info.Name, nbd.DialOptions{Attachment: &c.Attachment})
	if err != nil {
		return nil, nbd.Info{}, err
	}
	info.Epochs, _ = remote.Attached()
	s.hangupAfter(remote.Done(), c)
	return attachedRemote{remote}, info, nil
}

// hangupAfter ends a connection when its volume is gone, so that an idle device reconnects too.
func (s *Frontend) hangupAfter(gone <-chan struct{}, c *nbd.Session) {
	s.watchers.Go(func() {
		select {
		case <-gone:
			c.Hangup()
		case <-c.Ended:
		}
	})
}

// attachedRemote is one attachment's connection to a remote primary.
type attachedRemote struct{ *remoteDevice }

// Extents implements nbd.Device. It reports no holes, which saves large reads a round trip.
func (attachedRemote) Extents(_ context.Context, _, n int64, fn func(n int64, hole bool) bool) error {
	fn(n, false)
	return nil
}
