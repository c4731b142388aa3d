package nbd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// exports exposes the volumes to clients of the NBD gateway and checks their permissions. A client on the Unix socket is
// root: only the server's user can enter its directory. So is one that the policy trusts. Any other client
//
//   - shows a certificate: it may use, and sees listed, what that user owns or was granted, an
//     administrator everything;
//   - or names a volume with a key, NAME[@VERSION]@@KEY, which the API gives to those
//     who may use the volume (Keys);
//   - or is an import, whose id is its key.
//
// A connection ends when its certificate or key loses the right to the volume.
type exports struct{ s *Frontend }

var (
	_ nbd.Exports       = exports{}
	_ nbd.ContextLister = exports{}
)

// credential returns the credential of the client that ctx belongs to, and whether it is another server.
func (d exports) credential(ctx context.Context) (c auth.Credential, forwarded bool) {
	p, ok := nbd.PeerOf(ctx)
	forwarded = p.TLS != nil && p.TLS.NegotiatedProtocol == ALPN
	needsCertificate := forwarded || d.s.policy.CheckTrust(ctx) != nil
	if !ok || p.Unix || !needsCertificate {
		return auth.Trusted(), false
	}
	return auth.Certificate(p.TLS), forwarded
}

// request translates the name of an export. The result names the volume, and has no key in its name.
func (d exports) request(ctx context.Context, name string) (r route.Request, forwarded bool, err error) {
	r.Credential, forwarded = d.credential(ctx)
	if base, key, _ := strings.Cut(name, "@@"); auth.IsKey(key) {
		name, r.Credential = base, r.Credential.WithKey(key)
	}
	if name == "" || name[0] == '@' {
		var only string
		only, err = d.only(ctx, r.Credential)
		name = only + name
	}
	r.Kind, r.Name, r.Action = catalog.KindVolume, name, route.ActionFor(name)
	return r, forwarded, err
}

// find is like request, and also returns the volume's record if the client may use it. The action
// is Read for a client that may not write.
func (d exports) find(ctx context.Context, name string) (r route.Request, rec catalog.Medium, err error) {
	if r, _, err = d.request(ctx, name); err == nil {
		rec, err = d.s.env.Router.Find(ctx, r)
	}
	if errors.Is(err, auth.ErrReadGrant) {
		r.Action = auth.Read
		rec, err = d.s.env.Router.Find(ctx, r)
	}
	return r, rec, d.explain(ctx, err)
}

// explain tells a client without a credential how to get one.
func (d exports) explain(ctx context.Context, err error) error {
	if errors.Is(err, auth.ErrAnonymous) {
		if distrust := d.s.policy.CheckTrust(ctx); distrust != nil && !d.s.policy.Login {
			err = fmt.Errorf("%v: %w", distrust, err)
		}
		return api.WithHint(err, `present a user certificate ("atoll user certificate"), or use the URL that "atoll volume url" prints`)
	}
	return err
}

// only finds the one volume that a client may use, which the empty name means.
func (d exports) only(ctx context.Context, c auth.Credential) (string, error) {
	who, err := d.s.env.Auth.Identify(ctx, c)
	if err != nil {
		return "", err
	}
	if who.Anonymous() {
		return "", auth.ErrAnonymous
	}
	var only string
	n := 0
	err = d.s.env.Catalog.EachMedium(ctx, catalog.KindVolume, func(r catalog.Medium) {
		if who.Can(auth.Read, auth.MediumObject(r)) {
			only, n = r.Name, n+1
		}
	})
	if err == nil && n != 1 {
		err = fmt.Errorf("there are %d volumes; name one: %w", n, atoll.ErrNotExist)
	}
	return only, err
}

// List implements nbd.Exports. A user sees the volumes that it may read, and an anonymous client sees none.
func (d exports) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	c, _ := d.credential(ctx)
	who, err := d.s.env.Auth.Identify(ctx, c)
	if err != nil {
		return nil, err
	}
	return d.s.cfg.Volumes.List(ctx, func(r catalog.Medium) bool { return who.Can(auth.Read, auth.MediumObject(r)) })
}

// Stat implements nbd.Exports.
func (d exports) Stat(ctx context.Context, name string) (nbd.Info, error) {
	r, _, err := d.find(ctx, name)
	if err != nil {
		return nbd.Info{}, err
	}
	if atoll.IsCopyName(r.Name) {
		local, _, err := d.s.env.Router.Open(ctx, r)
		if err != nil {
			return nbd.Info{}, err
		}
		local.Leave()
		return local.Info, nil
	}
	info, err := d.s.cfg.Volumes.Stat(ctx, r.Name)
	info.ReadOnly = info.ReadOnly || r.Action == auth.Read
	return info, err
}

// Contexts implements nbd.ContextLister.
func (d exports) Contexts(ctx context.Context, name string) ([]string, error) {
	r, rec, err := d.find(ctx, name)
	if err != nil {
		return nil, err
	}
	if atoll.IsCopyName(r.Name) {
		return []string{nbd.ContextDepth}, nil
	}
	_, version, _ := naming.SplitName(r.Name)
	if _, forwarded := d.credential(ctx); version == "" && !forwarded {
		// A server that forwards has already found this one to be the primary.
		n, err := d.s.env.Router.PrimaryOf(ctx, rec.ID)
		if err != nil {
			return nil, err
		}
		if n != nil { // Only the primary knows the newest versions.
			return contextsAt(ctx, n, rec.Name)
		}
	}
	return d.s.cfg.Volumes.Contexts(ctx, r.Name)
}

// contextsAt asks a volume's primary for the contexts besides base:allocation.
func contextsAt(ctx context.Context, primary *route.Remote, name string) ([]string, error) {
	all, err := nbd.ListContexts(ctx, nbd.Address{Network: "tcp", Addr: primary.Process.Wire, Export: name}.String(), nbd.DialOptions{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return primary.Dial(ctx, ALPN) },
	})
	return slices.DeleteFunc(all, func(name string) bool { return name == nbd.ContextAllocation }), err
}

// Open implements nbd.Exports. Clients get a device that follows the volume (follow.go). Other servers, which forward
// for their clients, get the volume itself if it is open here.
func (d exports) Open(ctx context.Context, name string) (nbd.Device, nbd.Info, error) {
	r, forwarded, err := d.request(ctx, name)
	if err != nil {
		return nil, nbd.Info{}, d.explain(ctx, err)
	}
	var right auth.Right
	r.Credential = r.Credential.Noting(&right)
	dev, info, err := d.openAsAllowed(ctx, r, forwarded)
	if peer, _ := nbd.PeerOf(ctx); err == nil && peer.Hold != nil {
		peer.Hold(func(hangup func()) func() { return d.s.env.Auth.Hold(right, hangup) })
	}
	return dev, info, err
}

// openAsAllowed is Open for writing, or for reading if that is all that the client may do.
func (d exports) openAsAllowed(ctx context.Context, r route.Request, forwarded bool) (nbd.Device, nbd.Info, error) {
	dev, info, err := d.open(ctx, r, forwarded)
	if !errors.Is(err, auth.ErrReadGrant) {
		return dev, info, err
	}
	if !confineReader(nbd.SessionOf(ctx)) {
		return nil, nbd.Info{}, err
	}
	r.Action = auth.Read
	dev, info, err = d.open(nbd.AsReader(ctx), r, forwarded)
	info.ReadOnly = true
	return dev, info, err
}

// confineReader reports whether a user with a read grant may have a session, which is nil for a plain client. It
// derives a new ID for the session, which could otherwise replace the connection of a writer's device.
func confineReader(s *nbd.Session) bool {
	if s == nil {
		return true
	}
	sum := sha256.Sum256(s.ID[:])
	copy(s.ID[:], sum[:])
	return s.ReadOnly && !s.Recorded && !s.Release && !s.Claim
}

// open is Open for one action.
func (d exports) open(ctx context.Context, r route.Request, forwarded bool) (nbd.Device, nbd.Info, error) {
	session := nbd.SessionOf(ctx)
	if session != nil && session.Gateway && !forwarded {
		return nil, nbd.Info{}, fmt.Errorf("only a server of the cluster connects as a gateway: %w", atoll.ErrDenied)
	}
	if session != nil && !session.Gateway {
		return d.s.openAttached(ctx, r, forwarded, session)
	}
	vol, version, _ := naming.SplitName(r.Name)
	if version == "" && !forwarded { // The clients of a volume share a follower, which opens it.
		rec, err := d.s.env.Router.Find(ctx, r)
		if err != nil {
			return nil, nbd.Info{}, d.explain(ctx, err)
		}
		if !mediaset.Mirrored(rec) {
			info := nbd.Info{Name: rec.Name + strings.TrimPrefix(r.Name, vol), Description: export.Describe(rec, 0)}
			if !strings.Contains(info.Name, "@@") { // An import has the volume to itself, and fails with its connection.
				s := settings.Of(rec)
				info.Durable, info.Exclusive = s.Cache != settings.Volatile, s.Exclusive
			}
			dev, err := d.s.followers.open(ctx, rec, info.Name)
			if !d.s.env.Router.Renamed(ctx, rec) { // The opening may have waited for a rename.
				return dev, info, err
			}
			if err == nil {
				d.Release(dev)
			}
			return d.open(ctx, r, forwarded)
		}
	}
	local, remote, err := d.s.env.Router.Open(ctx, r)
	switch {
	case err != nil:
		return nil, nbd.Info{}, d.explain(ctx, err)
	case remote != nil:
		return nil, nbd.Info{}, fmt.Errorf("volume %q has its primary on server %s: %w", vol, remote.Process.Host, atoll.ErrFenced)
	case version == "" && local.Open == nil && forwarded: // The other server's clients expect to write.
		local.Leave()
		return nil, nbd.Info{}, mediaset.RefuseReceiving(local.Rec)
	case local.Open == nil:
		return local.Device, local.Info, nil
	}
	info := nbd.Info{Name: r.Name, Description: export.Describe(local.Rec, 0)}
	if session == nil {
		export.Of(local.Open).AwaitReplay(ctx)
	} else if info.Epochs, err = export.Of(local.Open).Connect(ctx, session); err != nil {
		local.Leave()
		return nil, nbd.Info{}, err
	}
	return local.Device, info, nil
}

// Release implements nbd.Exports.
func (d exports) Release(dev nbd.Device) {
	if remote, ok := dev.(attachedRemote); ok {
		remote.close()
		return
	}
	if f := d.s.followers.find(dev); f != nil {
		d.s.followers.release(f)
		return
	}
	export.Release(dev)
}
