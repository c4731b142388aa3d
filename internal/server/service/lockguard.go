package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// Some calls get around a lock without deleting a version: they give up disks, or yield the powers of a server. An
// operator needs them, so no lock refuses them. Instead they need what no credential gives: a server's own machine.

// lockEffect says how a call relates to locked data. It is a column of the table in rpcs.go.
type lockEffect int

const (
	unreviewed lockEffect = iota // A test fails for a row with this value.
	harmless                     // The call cannot delete, change or endanger a locked version.
	refused                      // It could, but catalog.K10 or the medium's rule for versions refuses that.
	atServer                     // While media hold locks, it needs a server's machine, and leaves an event.
)

// onServerMachine reports whether a call came in through the Unix socket of this server or of one that forwarded it.
func onServerMachine(ctx context.Context) bool { return api.OriginOf(ctx).Address == api.LocalAddress }

// endangersLocks reports whether a request of a row with atServer is one of those that the row is about.
func endangersLocks(st *catalog.State, request any) bool {
	switch q := request.(type) {
	case *atollv1.SetNodeRequest:
		return q.Lost
	case *atollv1.RevokeCertificateRequest:
		return q.Server != ""
	case *atollv1.SalvageVolumeRequest:
		return !q.DryRun
	case interface{ GetRemote() *atollv1.Remote }:
		return !knownS3Store(st, q.GetRemote())
	case *atollv1.DiscardSegmentsRequest, *atollv1.SetConfigRequest: // They ask requireServerMachine themselves.
		return false
	}
	return true
}

// knownS3Store reports whether a remote is another view of an S3 store that the cluster has already. A new store is
// sent an access key's ID and session token, and a bucket that is restored from it may be locked beyond max-lock.
func knownS3Store(st *catalog.State, m *atollv1.Remote) bool {
	for _, r := range st.Remotes {
		sameFiles := r.CredentialsFile == m.GetCredentialsFile() && r.Profile == m.GetProfile() && r.KeyFile == m.GetKeyFile() && r.CAFile == m.GetCaFile()
		sameRoute := r.Region == m.GetRegion() && r.VirtualHost == m.GetVirtualHost() && (m.GetProxy() == "" || m.GetProxy() == r.Proxy)
		if r.Kind == catalog.RemoteS3 && r.Address == m.GetAddress() && sameFiles && sameRoute {
			return true
		}
	}
	return false
}

// guardLocks applies the column lockEffect to a request.
func (b *Backend) guardLocks(ctx context.Context, who api.Caller, request any) error {
	row, err := b.rpcs.of(request)
	if err != nil || row.locks != atServer || who.Member != "" || !endangersLocks(b.cat.State(), request) { // A server has checked what it forwards.
		return err
	}
	locked, err := b.cat.LockedMedia(ctx)
	if len(locked) > 0 {
		return b.requireServerMachine(ctx, path.Base(row.procedure), fmt.Sprintf("%q holds locks", locked[0].Name))
	}
	if onServerMachine(ctx) { // The call reports it if it needs the catalog too.
		return nil
	}
	return err
}

// requireServerMachine returns ErrDenied for a call from elsewhere, and otherwise records an event.
func (b *Backend) requireServerMachine(ctx context.Context, call, because string) error {
	if !onServerMachine(ctx) {
		return api.WithHint(fmt.Errorf("%s, so this works only on a server's own machine: %w", because, atoll.ErrDenied),
			"run the command there through the server's Unix socket, as with sudo and without --server")
	}
	b.note(ctx, catalog.Event{Kind: "security", Text: fmt.Sprintf("%s allowed on a server's own machine, although %s", call, because)})
	return nil
}

// guardMedium is requireServerMachine if a medium holds locks.
func (b *Backend) guardMedium(ctx context.Context, call string, rec catalog.Medium) error {
	if !rec.HoldsLocks(b.cat.Clock().Read()) {
		return nil
	}
	return b.requireServerMachine(ctx, call, fmt.Sprintf("%q holds locks", rec.Name))
}

// recallTimeout bounds the opening of a bucket that is to be removed.
const recallTimeout = 30 * time.Second

// recallObjectLock opens a bucket before it is removed from restored metadata, which may be older than its Object Lock.
// Opening puts that back into the record. If the bucket does not open, only an operator can decide.
func (b *Backend) recallObjectLock(ctx context.Context, rec catalog.Medium) error {
	if b.cat.State().Generation == 0 || !settings.HasVersionedPages(rec) || rec.HasObjectLock() || b.volumes.IsPrimary(rec.ID) {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, recallTimeout)
	defer cancel()
	o, err := b.volumes.Visit(limited, rec)
	switch {
	case err == nil:
		o.Release()
	case !errors.Is(err, mediaset.ErrMoved): // Otherwise another server has opened it.
		return b.requireServerMachine(ctx, "the removal of a bucket", fmt.Sprintf("%q does not open, and may have got Object Lock after the metadata's backup", rec.Name))
	}
	return nil
}

// mayUnlock reports whether an operator on a server's machine deletes a locked medium that has lost data, which
// would otherwise keep the cluster critical until its locks end.
func (b *Backend) mayUnlock(ctx context.Context, rec catalog.Medium) bool {
	_, lost := b.cat.State().Defects[catalog.DefectKey{Medium: rec.ID, Code: catalog.DefectLost}]
	return lost && onServerMachine(ctx) && api.CallerOf(ctx).Root && (b.cat.RefuseLocked(rec) != nil || rec.HasObjectLock())
}

// unlockLost lifts the locks of a medium in the trash if mayUnlock allows it. That cannot be undone, so it comes
// directly before the purge, and first returns what else would refuse that.
func (b *Backend) unlockLost(ctx context.Context, rec catalog.Medium) error {
	if !b.mayUnlock(ctx, rec) {
		return nil
	}
	if err := cmp.Or(b.cat.State().Reconciled(), b.volumes.RefuseProtected(ctx, rec)); err != nil {
		return err
	}
	unlocked, err := b.cat.UnlockLost(ctx, rec.ID)
	if unlocked {
		b.note(ctx, catalog.Event{Kind: "security", Level: "warn", Object: rec.Name, MediumKind: rec.Kind,
			Text: "locks lifted on a server's own machine, to delete a medium that has lost data"})
	}
	return err
}

// setMaxLock changes the cap on locks. Whoever could raise it could fill the cluster for a century.
func (b *Backend) setMaxLock(ctx context.Context, o *catalog.Overrides, value string) error {
	longest, err := settings.ParseMaxLock(value)
	if err == nil && o.MaxLock > 0 && (longest == 0 || longest > o.MaxLock) {
		err = b.requireServerMachine(ctx, "SetConfig", "it raises the cap on locks")
	}
	o.MaxLock = longest
	return err
}
