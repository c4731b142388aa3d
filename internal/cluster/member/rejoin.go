package member

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// An etcd member is unusable if its files are missing or damaged, or if its history is not the quorum's:
// it went back in time, or the quorum did. All these are ErrCorrupt, and have one cure. The controller sets
// the files aside, and replaces its member by an empty one with a new ID, which has made no promises to Raft.

const restartHint = "start this server again, and it rejoins the other controllers"

// memberStart is one start of a controller's etcd member on a used data directory.
type memberStart struct {
	*Membership
	stopped kv.StoppedMember
	newer   bool // A quorum lacks changes that the member has.
}

// startMember starts this controller's etcd member, or an empty one in its place. It returns errReplaced
// if the server is no controller any more.
func (s *Membership) startMember(ctx context.Context) (etcd *kv.EtcdServer, err error) {
	if !s.home.used && s.joining() {
		return s.startJoiningEtcd(ctx)
	}
	if !s.home.used {
		return s.startEtcd(ctx)
	}
	m := &memberStart{Membership: s}
	if err = m.inspect(ctx); err == nil && s.joining() {
		etcd, err = s.startJoiningEtcd(ctx)
	} else if err == nil {
		etcd, err = m.startWhileAccepted(ctx)
	}
	if err == nil {
		s.etcdAccess.unverified = m.stopped.History
		return etcd, nil
	}
	if errors.Is(err, ErrDuplicate) {
		return nil, err
	}
	return m.afterFailure(ctx, err)
}

func (m *memberStart) inspect(ctx context.Context) (err error) {
	if m.home.rec.Rejoining {
		return fmt.Errorf("its replacement was interrupted: %w", atoll.ErrCorrupt)
	}
	m.stopped, err = kv.InspectStopped(ctx, m.home.Path(EtcdDir), m.home.ID())
	switch {
	case !errors.Is(err, atoll.ErrNotExist):
		return err
	case m.home.rec.Served:
		return fmt.Errorf("%v: %w", err, atoll.ErrCorrupt)
	}
	return nil
}

// startWhileAccepted starts the member, unless a quorum objects before or meanwhile. Asking before keeps
// replaced controllers that return together from forming their old quorum.
func (m *memberStart) startWhileAccepted(ctx context.Context) (*kv.EtcdServer, error) {
	if err := m.consult(ctx, replacedEvery); err != nil {
		return nil, err
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	var objection error
	stop := periodic.Tick(replacedEvery, func(ctx context.Context) {
		if objection == nil {
			objection = m.refuseCloneAt(ctx, m.formerAddresses())
		}
		if objection == nil {
			objection = m.consult(ctx, atoll.RequestTimeout)
		}
		if objection != nil {
			cancel()
		}
	})
	began := time.Now()
	etcd, err := m.startEtcd(waiting)
	stop()
	if objection == nil && err == nil && time.Since(began) > replacedEvery/2 { // The network may have returned meanwhile.
		objection = m.refuseCloneAt(ctx, m.formerAddresses())
	}
	if objection == nil {
		return etcd, err
	}
	if etcd != nil {
		etcd.Retire()
		_ = etcd.Close() // It will not run again.
	}
	return nil, objection
}

// findQuorum returns another controller that has a quorum, or nil.
func (m *memberStart) findQuorum(ctx context.Context, timeout time.Duration) *quorumMember {
	if m.opts.Offline {
		return nil
	}
	return m.home.findQuorum(ctx, m.cfg, timeout)
}

// consult returns a quorum's objection to the member, or nil if there is none or no quorum.
func (m *memberStart) consult(ctx context.Context, timeout time.Duration) error {
	q := m.findQuorum(ctx, timeout)
	if q == nil {
		return nil
	}
	defer q.close()
	if err := m.objection(ctx, q); isObjection(err) {
		return err
	}
	return nil
}

func isObjection(err error) bool {
	return errors.Is(err, ErrDuplicate) || errors.Is(err, errReplaced) || errors.Is(err, atoll.ErrCorrupt)
}

// objection returns why the member may not run in the quorum q, or why that is unknown.
func (m *memberStart) objection(ctx context.Context, q *quorumMember) error {
	if err := m.refuseCloneInQuorum(ctx, q); err != nil {
		return err
	}
	// A restore begins another history. A revert that disks have shown raises the generation within the same etcd cluster.
	sameEtcd := q.generation == m.home.generation() || q.listsUs && q.self.ID == m.stopped.ID
	if h := m.stopped.History; h != nil && !m.newer && sameEtcd {
		same, err := q.store.Contains(ctx, h)
		if err != nil && q.listsUs {
			return err
		}
		m.newer = err == nil && !same
	}
	resuming := m.home.rec.Rejoining && q.members < maxControllers
	switch {
	case !q.listsUs && !resuming:
		return errReplaced
	case m.newer:
		return errNewer
	case m.stopped.ID != 0 && m.stopped.ID != q.self.ID:
		return fmt.Errorf("it is from before this server last joined the controllers: %w", atoll.ErrCorrupt)
	}
	return nil
}

// afterFailure decides what follows when the member has not started.
func (m *memberStart) afterFailure(ctx context.Context, cause error) (*kv.EtcdServer, error) {
	q := m.findQuorum(ctx, listen.HandshakeTimeout)
	if q != nil {
		defer q.close()
		err := m.objection(ctx, q)
		if isObjection(err) {
			cause = err
		} else if err != nil {
			return nil, err
		}
	}
	if m.newer {
		m.keepNewerCatalog(ctx, m.stopped.History)
	}
	switch {
	case !errors.Is(cause, atoll.ErrCorrupt):
		return nil, cause
	case q == nil:
		return nil, m.cannotRejoin(ctx, cause)
	}
	m.log.Warn("this server's etcd member is unusable; rejoining with an empty one", "err", cause)
	etcd, err := m.rejoin(ctx, q)
	if err != nil {
		return nil, fmt.Errorf("rejoin the controllers: %w", err)
	}
	return etcd, nil
}

// rejoin replaces this server's member in q by an empty one. It can be repeated after a crash at any point.
func (s *Membership) rejoin(ctx context.Context, q *quorumMember) (*kv.EtcdServer, error) {
	if err := s.probeDataDir(); err != nil {
		return nil, err
	}
	if err := s.setEtcdAside(); err != nil {
		return nil, err
	}
	if err := s.home.change(func(r *Record) { r.Rejoining = true }); err != nil {
		return nil, err
	}
	if q.listsUs {
		if err := q.store.RemoveMember(ctx, q.self.ID); err != nil {
			return nil, err
		}
	}
	initial, err := q.store.AddMember(ctx, s.home.ID(), s.peerAddr())
	if err != nil {
		return nil, err
	}
	if err := s.home.change(func(r *Record) { r.Etcd = formatInitial(initial) }); err != nil {
		return nil, err
	}
	etcd, err := s.startEtcd(ctx)
	if err != nil { // Another controller may not have learned of the new member yet.
		return nil, fmt.Errorf("%w: %w", err, atoll.ErrUnavailable)
	}
	if err := s.home.change(func(r *Record) { r.Rejoining = false }); err != nil {
		return nil, errors.Join(err, etcd.Close())
	}
	return etcd, nil
}

// probeDataDir fails unless the data directory takes a durable write. If its disk is at fault, a new member would fail too.
func (s *Membership) probeDataDir() error {
	path, data := s.home.Path("probe"), make([]byte, 1<<20)
	rand.Read(data)
	err := host.WriteFile(path, data)
	_ = os.Remove(path) // The next probe replaces a file that stays.
	if err != nil {
		return api.WithHint(fmt.Errorf("the data directory %s takes no writes: %w", s.cfg.Data, err), "free space on its disk or repair it, and start this server again")
	}
	return nil
}

func (s *Membership) setEtcdAside() error {
	dir := s.home.Path(EtcdDir)
	if s.home.rec.Rejoining { // The directory is that of an interrupted attempt.
		return os.RemoveAll(dir)
	}
	kept := fmt.Sprint(dir, ".old-", time.Now().Unix())
	err := os.Rename(dir, kept)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	s.log.Warn("etcd's former directory set aside; it may be deleted once the cluster is healthy", "path", kept)
	return host.SyncPath(s.home.dir)
}

// cannotRejoin explains an unusable member for which no quorum answers. The error is ErrUnavailable if one may come.
func (s *Membership) cannotRejoin(ctx context.Context, cause error) error {
	dir, backups := s.home.Path(EtcdDir), s.home.backups()
	command := "atoll cluster recover --data " + s.cfg.Data
	_, unusable := kv.InspectStopped(ctx, dir, s.home.ID())
	intact := errors.Is(unusable, atoll.ErrBusy) // The failed start holds its lock, so it has passed the inspection.
	if !intact {
		_, rev, _ := kv.ReadStopped(ctx, dir)
		intact = rev > 0 && !errors.Is(unusable, atoll.ErrCorrupt)
	}
	switch {
	case intact:
	case len(backups) > 0:
		command += " --backup " + backups[0]
	default:
		command += " --backup FILE"
	}
	_, missing := os.Stat(dir)
	others := s.home.otherKnown(s.cfg)
	if len(others) == 0 || missing == nil && !kv.HadPeers(dir) {
		return api.WithHint(fmt.Errorf("the catalog in %s is unusable: %w", dir, cause), fmt.Sprintf("%q rebuilds it", command))
	}
	if s.opts.Offline {
		return api.WithHint(fmt.Errorf("the catalog in %s is unusable: %w", dir, cause), restartHint)
	}
	return fmt.Errorf("wait for a majority of the controllers %v, because this server's etcd member is unusable (%v); "+
		"if they cannot form one, run \"atoll cluster recover\" on an intact controller, or else %q here: %w", others, cause, command, atoll.ErrUnavailable)
}
