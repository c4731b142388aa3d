package service

import (
	"context"
	"fmt"
	"path"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/manage"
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
	case *atollv1.DiscardSegmentsRequest, *atollv1.SetConfigRequest: // They ask RequireServerMachine themselves.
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
func (gate *Gate) guardLocks(ctx context.Context, who api.Caller, request any) error {
	row, err := gate.rpcs.of(request)
	if err != nil || row.locks != atServer || who.Member != "" || !endangersLocks(gate.cat.State(), request) { // A server has checked what it forwards.
		return err
	}
	locked, err := gate.cat.LockedMedia(ctx)
	if len(locked) > 0 {
		return manage.RequireServerMachine(ctx, gate.note, path.Base(row.procedure), fmt.Sprintf("%q holds locks", locked[0].Name))
	}
	if manage.OnServerMachine(ctx) { // The call reports it if it needs the catalog too.
		return nil
	}
	return err
}

// guardMedium is RequireServerMachine if a medium holds locks.
func (svc *versionService) guardMedium(ctx context.Context, call string, rec catalog.Medium) error {
	if !rec.HoldsLocks(svc.cat.Clock().Read()) {
		return nil
	}
	return manage.RequireServerMachine(ctx, svc.note, call, fmt.Sprintf("%q holds locks", rec.Name))
}

// setMaxLock changes the cap on locks. Whoever could raise it could fill the cluster for a century.
func (svc *clusterService) setMaxLock(ctx context.Context, o *catalog.Overrides, value string) error {
	longest, err := settings.ParseMaxLock(value)
	if err == nil && o.MaxLock > 0 && (longest == 0 || longest > o.MaxLock) {
		err = manage.RequireServerMachine(ctx, svc.note, "SetConfig", "it raises the cap on locks")
	}
	o.MaxLock = longest
	return err
}
