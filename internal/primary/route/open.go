package route

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// While a medium opens here, Open checks whether another server has become its primary after each openTry, or
// after 1/openTryShare of its wait so far if that is longer.
const openTry, openTryShare = time.Second, 8

// maxRaces is how often an open is retried because the medium has moved away meanwhile.
const maxRaces = 4

// Request says who wants to do what with which medium.
type Request struct {
	Credential auth.Credential
	Action     auth.Action
	Kind       catalog.MediumKind

	// Name is NAME, NAME@VERSION, NAME@VERSION@REMOTE or NAME@@IMPORT. The id of an import that is
	// under way to a volume is also a credential for it.
	Name string
	// ID, unless zero, finds the medium in the place of NAME, which may have changed.
	ID atoll.MediumID

	Placement Placement
	// Follows says that the gateway finds a file system or database again when it moves, so
	// that a move need not wait for it. The users of a volume always have to.
	Follows bool
	// IgnoreImportLock opens a file system or database that an import has locked.
	IgnoreImportLock bool
}

// changes reports whether a request is of no use with a version or a copy.
func (r Request) changes() bool { return r.Action == auth.Write || r.Action == auth.Manage }

// ActionFor returns the action of a client that may do all that a name allows: it reads a
// version, and writes a working state.
func ActionFor(name string) auth.Action {
	if _, version, _ := naming.SplitName(name); version != "" {
		return auth.Read
	}
	return auth.Write
}

// Placement says where a medium is opened.
type Placement int

const (
	// Balanced leaves a medium with its primary. One that has none is opened here, unless
	// another server has much less to do.
	Balanced Placement = iota
	// PreferHere leaves a medium with its primary, and opens one that has none here.
	PreferHere
	// OnlyHere opens a medium here or fails. It is for requests that cannot be forwarded any more.
	OnlyHere
)

// Local is a medium or a version that is open at this server. Call Leave when it is not needed
// any more.
type Local struct {
	// EngineHandle has the record, Leave and the Handle of a working state. For a file system or a
	// database its Engine is a *fs.FS or a *db.DB.
	mediaset.EngineHandle
	// Device is set for a volume. export.Release of it is the same as Leave.
	Device nbd.Device
	// Info describes a version of a volume.
	Info nbd.Info
}

// Open is how gateways reach a medium. It authenticates the client, finds the medium, checks
// the client's permission, and then returns either the medium, opened here, or its primary.
// Versions and copies are always opened here, and so is a mirrored medium: as its current version, whatever
// the action. Its Local has no Handle.
//
// Open waits for the lease of a primary that seems dead, and up to await.Limit for an open that is under way. That
// open goes on if ctx ends, and the next call joins it.
//
// Nothing is opened, and no other server is asked, for a client that is refused. A gateway that
// keeps the result beyond an HTTP request must hold its right (Credential.Noting). With auth.Read, it must refuse writes itself.
func (rt *Router) Open(ctx context.Context, r Request) (*Local, *Remote, error) {
	if name, ok := atoll.ParseCopyName(r.Name); ok {
		local, err := rt.openCopy(ctx, name, r)
		return local, nil, err
	}
	for { // The loop ends with ctx, because the lookup then fails.
		if local, remote, err := rt.findAndOpen(ctx, r); !errors.Is(err, mediaset.ErrRenamed) && !errors.Is(err, errRoleChanging) {
			return local, remote, rt.explain(err)
		}
	}
}

// explain names a missing quorum as the cause of err, if it is.
func (rt *Router) explain(err error) error {
	if err == nil || rt.session().Valid() {
		return err
	}
	return api.WithoutQuorum(err)
}

// findAndOpen is one try of Open.
func (rt *Router) findAndOpen(ctx context.Context, r Request) (*Local, *Remote, error) {
	rec, err := rt.Find(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	if rt.afterLookup != nil {
		rt.afterLookup()
	}
	local, remote, err := rt.openAtPrimary(ctx, rec, r)
	// A server that forwards NBD sends a name but means one volume, so only the client's own server may retry.
	byName := r.ID == 0 && r.Kind != catalog.KindVolume
	if byName && errors.Is(err, atoll.ErrNotExist) && rt.Renamed(ctx, rec) { // Another medium may have replaced it.
		err = mediaset.ErrRenamed
	}
	if rt.awaitRoleChange(ctx, rec.ID, err) {
		err = errRoleChanging
	}
	return local, remote, err
}

// Renamed reports whether a medium is known to have lost its name since rec was read.
func (rt *Router) Renamed(ctx context.Context, rec catalog.Medium) bool {
	now, err := rt.cat.MediumByName(ctx, rec.Name)
	return errors.Is(err, atoll.ErrNotExist) || err == nil && now.ID != rec.ID
}

// openAtPrimary opens the medium of an authorized request here, or returns its primary.
func (rt *Router) openAtPrimary(ctx context.Context, rec catalog.Medium, r Request) (*Local, *Remote, error) {
	if _, version, _ := naming.SplitName(r.Name); version != "" || r.Placement == OnlyHere || mediaset.Mirrored(rec) {
		local, err := rt.openHere(ctx, rec, r)
		return local, nil, err
	}
	begun := time.Now()
	for placed, races := r.Placement != Balanced, 0; ; {
		remote, err := rt.PlaceOf(ctx, rec.ID)
		if err != nil {
			return nil, nil, err
		}
		if remote != nil {
			if awaitLeaseEnd(ctx, rt.cat, remote.Process.ID, rt.seemsDead) {
				continue
			}
			remote.Rec = rec
			return nil, remote, nil
		}
		if !placed && !rt.volumes.Has(rec.ID) {
			placed = true
			if rt.openAtLeastLoaded(ctx, rec.ID) {
				continue
			}
		}
		try, cancel := context.WithTimeout(ctx, max(openTry, time.Since(begun)/openTryShare))
		local, err := rt.openHere(try, rec, r)
		limit := await.Timeout
		if try.Err() != nil { // The open is still under way.
			limit = await.Limit
		}
		cancel()
		moved := errors.Is(err, mediaset.ErrMoved) && races < maxRaces
		if moved {
			races++
		}
		again := moved || errors.Is(err, atoll.ErrTimeout) && time.Since(begun) < limit
		if !again || ctx.Err() != nil {
			return local, nil, err
		}
	}
}

// Find is the first half of Open, for requests that need no open medium: it returns the
// medium's record if the client may take the action. Anonymous clients get auth.ErrAnonymous
// whether the medium exists or not.
func (rt *Router) Find(ctx context.Context, r Request) (catalog.Medium, error) {
	if name, ok := atoll.ParseCopyName(r.Name); ok {
		return rt.findCopy(ctx, name, r)
	}
	who, err := rt.auth.Identify(ctx, r.Credential)
	if err != nil {
		return catalog.Medium{}, err
	}
	name, version, importID := naming.SplitName(r.Name)
	if who.Anonymous() && !r.Credential.HasKey() && importID == "" {
		return catalog.Medium{}, auth.ErrAnonymous
	}
	var rec catalog.Medium
	if r.ID != 0 {
		rec, err = rt.cat.Medium(ctx, r.ID)
	} else {
		rec, err = naming.Find(ctx, rt.cat, name)
		if errors.Is(err, atoll.ErrNotExist) && r.Kind != catalog.KindVolume { // naming.Find's error message says "volume".
			err = api.WithHint(fmt.Errorf("%s %q: %w", naming.KindName(r.Kind), name, atoll.ErrNotExist), fmt.Sprintf(`"atoll %s ls" lists those that exist`, r.Kind))
		}
	}
	if who.Anonymous() && (errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid)) {
		err = auth.ErrAnonymous
	}
	if err == nil && (importID == "" || rt.volumes.Lookup(rec.ID).RemoteImport(importID) == nil) {
		err = rt.auth.Permit(ctx, who, r.Credential, r.Action, naming.KindName(r.Kind), rec)
	}
	if err == nil {
		err = naming.RequireKind(rec, r.Kind)
	}
	if err == nil && version != "" && r.changes() {
		err = api.WithHint(fmt.Errorf("%s: versions are read-only: %w", r.Name, atoll.ErrReadOnly), "clone it, or write to the "+naming.KindName(r.Kind)+" itself")
	}
	if err != nil {
		return catalog.Medium{}, rt.explain(err)
	}
	return rec, nil
}

// openHere opens the medium of an authorized request at this server.
func (rt *Router) openHere(ctx context.Context, rec catalog.Medium, r Request) (*Local, error) {
	_, version, importID := naming.SplitName(r.Name)
	if rec.Kind == catalog.KindVolume {
		return rt.openVolume(ctx, rec, version, importID)
	}
	if r.Follows && version == "" && mediaset.Mirrored(rec) {
		h, err := rt.volumes.FollowMirror(ctx, rec)
		if err != nil {
			return nil, err
		}
		return &Local{EngineHandle: *h}, nil
	}
	h, err := rt.volumes.OpenEngine(ctx, rec, version)
	if err == nil && r.ID == 0 {
		err = h.LeaveIfRenamed(ctx)
	}
	if err == nil && !r.IgnoreImportLock {
		err = h.LeaveIfLocked()
	}
	if err != nil {
		return nil, err
	}
	local := &Local{EngineHandle: *h}
	if r.Follows && h.Open != nil {
		h.Open.Follow(1)
		local.Leave = func() {
			h.Open.Follow(-1)
			h.Leave()
		}
	}
	return local, nil
}

func (rt *Router) openVolume(ctx context.Context, rec catalog.Medium, version, importID string) (_ *Local, err error) {
	if version == "" && importID == "" && mediaset.Mirrored(rec) {
		return mediaset.AtMirrorVersion(ctx, rt.volumes, rec, func(number uint64) (*Local, error) {
			local, err := rt.openVolume(ctx, rec, fmt.Sprint(number), "")
			if err == nil {
				local.Info.Changing = true
			}
			return local, err
		})
	}
	local := &Local{EngineHandle: mediaset.EngineHandle{Rec: rec}}
	if version != "" {
		local.Device, local.Info, err = rt.exports.OpenVersion(ctx, rec, version)
	} else if local.Open, err = rt.exports.Open(ctx, rec, importID); err == nil {
		local.Device = export.Of(local.Open).Device()
	}
	if err != nil {
		return nil, err
	}
	local.Leave = func() { export.Release(local.Device) }
	return local, nil
}

// openAtLeastLoaded asks a less loaded server, if there is one, to open a medium that has no primary. It reports
// whether it has asked: after an error too, that server may be opening the medium.
func (rt *Router) openAtLeastLoaded(ctx context.Context, id atoll.MediumID) bool {
	st := rt.cat.State()
	p := st.Processes[controller.Place(st, rt.session().ID())]
	if p.ID == rt.session().ID() || p.API == "" {
		return false
	}
	rec, err := rt.cat.Medium(ctx, id)
	if err != nil || rec.State != catalog.MediumLive {
		return false
	}
	c, err := rt.Client(p)
	if err == nil {
		ctx, cancel := context.WithTimeout(api.Forwarding(ctx), atoll.RequestTimeout)
		defer cancel()
		_, err = c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: rec.Name, Open: true})
	}
	if err != nil {
		rt.log.Info("medium not opened on the least loaded server", "medium", id, "server", p.Host, "err", err)
	}
	return true
}
