package s3

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

const (
	// drainWait is how long the deletion of a bucket waits for its other users.
	drainWait = 3 * time.Second
	// maxIdlePeerConns is how many unused connections to another server are kept.
	maxIdlePeerConns = 64
)

func actionFor(write bool) auth.Action {
	if write {
		return auth.Write
	}
	return auth.Read
}

// Open implements gateway.Backend.
func (b backend) Open(ctx context.Context, key *gateway.Key, bucket gateway.Bucket, write bool) (gateway.Handle, error) {
	who, action := auth.Principal{Name: bucket.Owner}, actionFor(write)
	if key != nil {
		who = principal(key)
	}
	granted := key != nil && key.Granted(bucket, write)
	if err := who.Check(action, "bucket", bucket.Name, bucket.Owner); err != nil && !granted { // The router has authorized only the request that opened a shared place.
		return gateway.Handle{}, err
	}
	p, err := b.places.enter(bucket, func() (*place, error) { return b.openPlace(ctx, who, action, bucket) })
	if err != nil {
		b.records.forget(bucket.Name)
		return gateway.Handle{}, err
	}
	left := false
	handle := gateway.Handle{Files: p.files, Leave: func(stale bool) {
		if !left {
			left = true
			b.places.leave(p, stale)
		}
	}}
	if p.remote != nil {
		handle.Primary, handle.Replicas = peer{b.peers, p.remote}, b.env.ReplicaReader(p.remote)
		return handle, nil
	}
	origin, _ := ctx.Value(originKey{}).(string)
	p.local.Open.CountRequest(origin, 0)
	if p.local.Open != nil && origin != "" {
		handle.Locator = p.local.Open.Locate
	}
	if open := p.local.Open; open != nil {
		handle.AllowVersions = func(ctx context.Context) error { return allowVersions(ctx, open) }
	}
	handle.Delete = func(ctx context.Context, check func() error) error {
		return b.delete(ctx, who, bucket, p.local.Open, handle, check)
	}
	return handle, nil
}

// allowVersions notes in a bucket's record that its pages may have format 4, for its copies and mirrors to state.
func allowVersions(ctx context.Context, open *mediaset.Handle) error {
	if settings.HasVersionedPages(open.Medium().Info()) {
		return nil
	}
	if err := open.Medium().Update(ctx, settings.NoteVersionedPages); err != nil {
		return err
	}
	open.Medium().NoteRecord(ctx)
	return nil
}

// openPlace asks the router for a bucket.
func (b backend) openPlace(ctx context.Context, who auth.Principal, action auth.Action, bucket gateway.Bucket) (*place, error) {
	r := route.Request{Credential: auth.Known(who), Action: action, Kind: catalog.KindFS, Name: bucket.Name, Placement: route.PreferHere}
	if bucket.Version != "" {
		r.Name += "@" + bucket.Version
	}
	ctx, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	local, remote, err := b.env.Router.Open(ctx, r)
	switch {
	case errors.Is(err, mediaset.ErrMoved):
		return nil, fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
	case errors.Is(err, atoll.ErrInvalid): // No version can have that name, or the name is no longer a file system's.
		return nil, fmt.Errorf("%v: %w", err, atoll.ErrNotExist)
	case err != nil:
		return nil, err
	case remote != nil:
		return &place{remote: remote}, nil
	}
	files := local.Engine.(*fs.FS)
	if local.Rec.ID != bucket.ID {
		err = fmt.Errorf("bucket %q was replaced: %w", bucket.Name, atoll.ErrUnavailable)
	} else if ctx.Value(upkeepKey{}) != nil && b.env.Catalog.State().DeletionPaused() { // The opening has waited for a restore.
		err = fmt.Errorf("bucket %q: deletion is paused: %w", bucket.Name, atoll.ErrUnavailable)
	} else if local.Open != nil {
		if ctx.Value(upkeepKey{}) == nil {
			b.expiry.note(bucket.Name)
		}
		if err = files.BecomeBucket(); errors.Is(err, atoll.ErrNoSpace) { // It can be read and emptied meanwhile.
			err = nil
		}
	}
	if err != nil {
		local.Leave()
		return nil, err
	}
	return &place{local: local, files: files.Attach(fs.ClientOptions{})}, nil
}

// delete keeps all other users out while it checks and removes a bucket, so that none loses an acknowledged write.
func (b backend) delete(ctx context.Context, who auth.Principal, bucket gateway.Bucket, open *mediaset.Handle, handle gateway.Handle, check func() error) error {
	if open == nil {
		return fmt.Errorf("bucket %q is a mirror: %w", bucket.Name, atoll.ErrReadOnly)
	}
	others, end, err := b.places.exclude(bucket)
	if err != nil {
		return err
	}
	defer end()
	for deadline := time.Now().Add(drainWait); ; {
		if others() == 0 {
			if end, ok := open.TryReserve(); ok {
				defer end()
				break
			}
		}
		if time.Now().After(deadline) || retry.Sleep(ctx, 10*time.Millisecond) != nil {
			return fmt.Errorf("bucket %q is in use by other requests, a mount or a task: %w", bucket.Name, atoll.ErrBusy)
		}
	}
	if slices.ContainsFunc(open.State().Versions, func(v medium.Version) bool { return !v.Hidden() }) {
		return gateway.ErrHasVersions
	}
	if err := check(); err != nil {
		return err
	}
	handle.Leave(true)
	_, err = b.env.Control.DeleteVolume(api.WithCaller(ctx, who.Caller()), &atollv1.DeleteVolumeRequest{Name: bucket.Name, Id: bucket.ID.String()})
	b.records.forget(bucket.Name)
	if err != nil {
		return err
	}
	return retry.Sleep(ctx, atoll.S3RevokeWait)
}

// peer sends requests to another server, over connections that end with its lease.
type peer struct {
	transport *http.Transport
	remote    *route.Remote
}

type remoteKey struct{}

func newPeerTransport() *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := ctx.Value(remoteKey{}).(*route.Remote).Dial(ctx, ALPN)
			if err == nil {
				host.LimitUnsent(conn)
			}
			return conn, err
		},
		DisableCompression: true, MaxIdleConnsPerHost: maxIdlePeerConns, IdleConnTimeout: idleTimeout / 2,
		ExpectContinueTimeout: await.Limit, ReadBufferSize: 16 << 10, WriteBufferSize: 16 << 10,
	}
}

// RoundTrip implements http.RoundTripper.
func (p peer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.WithContext(context.WithValue(r.Context(), remoteKey{}, p.remote))
	address := *r.URL
	address.Scheme, address.Host = "http", p.remote.Process.ID.String() // The host only selects the pool of connections.
	r.URL = &address
	return p.transport.RoundTrip(r)
}
