package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// Every server polls the status of the etcd member that it uses. Controllers also
// maintain that member (kv.Maintainer), and the elected one tells all servers who
// may add nothing to the catalog (catalog.Fullness).

const (
	etcdPollEvery = time.Second
	// censusEvery is how often a large catalog is summed up by user while it does not
	// grow and nobody is over the share.
	censusEvery = 10 * time.Minute
)

// etcdMonitor holds what this server last learned about etcd.
type etcdMonitor struct {
	maintainer kv.Maintainer                   // maintainer is used by one goroutine at a time.
	catalog    atomic.Pointer[catalog.Catalog] // catalog is nil until it is loaded.
	mu         struct {
		sync.Mutex  // The lock is never held across I/O.
		status      kv.EtcdStatus
		err         error // err is the error of the last poll.
		maintenance error // maintenance is the last maintenance failure that needs an operator.
		failedAt    time.Time
		cleared     bool     // An alarm was cleared and no event says so yet.
		owners      []string // These owners exceeded their share at the last census.
	}
}

// maintenanceErrorLife is how long a failure is reported. A persistent failure recurs within that time.
const maintenanceErrorLife = 2 * time.Minute

// EtcdStatus returns the size, quota and alarms of the etcd member that this server
// uses, or why they are unknown, as of the last poll.
func (s *Membership) EtcdStatus(context.Context) (kv.EtcdStatus, error) {
	m := &s.etcdAccess.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.status, m.mu.err
}

// EtcdMaintenanceError returns why this server cannot compact or defragment etcd or
// clear its alarm, with what to do about it; nil if it can.
func (s *Membership) EtcdMaintenanceError() error {
	m := &s.etcdAccess.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.mu.failedAt) > maintenanceErrorLife {
		return nil
	}
	return m.mu.maintenance
}

// monitorEtcd polls and maintains etcd until the server stops. The first pass is over
// when it returns, so that a server starts on an etcd that has run out of space.
func (s *Membership) monitorEtcd(start context.Context) {
	s.etcdAccess.monitor.maintainer = catalog.NewMaintainer(s.log, s.etcdAccess.monitor.up)
	s.pollEtcd(start)
	s.stopPolling = periodic.Tick(etcdPollEvery, s.pollEtcd)
}

func (s *Membership) pollEtcd(ctx context.Context) {
	select {
	case s.etcdAccess.changing <- struct{}{}: // This keeps the embedded member from being closed meanwhile.
		defer s.endChange()
	default:
		return
	}
	m, store := &s.etcdAccess.monitor, s.etcdAccess.usualStore()
	st, err := store.Status(ctx)
	cleared, failure := false, error(nil)
	m.setStatus(st, err)
	maintains := len(s.cfg.Etcd) == 0 || s.cfg.EtcdMaintain
	if err == nil && s.Controls() && maintains {
		cleared, failure = m.maintainer.Step(ctx, store, st)
	} else if errors.Is(err, atoll.ErrDenied) && s.Controls() && maintains { // Many releases reserve the status for root too.
		failure = err
	}
	if cleared {
		s.log.Warn("etcd ran out of space; history compacted and alarm cleared", "size", st.Size, "quota", st.Quota)
		m.setStatus(store.Status(ctx))
	}
	switch {
	case errors.Is(failure, atoll.ErrDenied):
		failure = fmt.Errorf("%w; give the etcd user the root role, or maintain etcd yourself and set --etcd-maintain=false", failure)
	case errors.Is(failure, atoll.ErrNoSpace):
		failure = fmt.Errorf("%w; raise etcd's --quota-backend-bytes, then remove media", failure)
	case failure != nil && ctx.Err() == nil:
		s.log.Warn("etcd maintenance failed; retrying", "err", failure)
		fallthrough
	default:
		failure = nil
	}
	if failure != nil && s.EtcdMaintenanceError() == nil {
		s.log.Error("etcd cannot be maintained", "err", failure)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if failure != nil || cleared {
		m.mu.maintenance, m.mu.failedAt = failure, time.Now()
	}
	m.mu.cleared = m.mu.cleared || cleared
}

// up reports whether the server of an etcd member has a session, which it renews through that member.
func (m *etcdMonitor) up(member string) bool {
	if cat := m.catalog.Load(); cat != nil {
		for _, p := range cat.State().Processes {
			if p.Member == member {
				return !slices.ContainsFunc(p.Problems, func(p catalog.Problem) bool { return p.Code == ProblemCutOff })
			}
		}
	}
	return false
}

func (m *etcdMonitor) setStatus(st kv.EtcdStatus, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.status, m.mu.err = st, err
}

// GuardCatalog starts the background tasks that keep users from filling the catalog.
func (s *Membership) GuardCatalog() (stop func() error) {
	var c census
	return periodic.Start(context.Background(), func(ctx context.Context) {
		s.opts.Jobs.Every(ctx, etcdPollEvery, periodic.Job{Name: "publish how full the catalog is", Run: s.publishFullness})
	}, periodic.Loop(etcdPollEvery, func(ctx context.Context) { c.run(ctx, s) })) // A census may take minutes.
}

func (s *Membership) publishFullness(ctx context.Context) error {
	m := &s.etcdAccess.monitor
	m.mu.Lock()
	f, known, cleared := catalog.Fullness{All: m.mu.status.Full(), Owners: m.mu.owners}, m.mu.err == nil, m.mu.cleared
	m.mu.cleared = false
	m.mu.Unlock()
	if cleared {
		s.note(ctx, catalog.Event{Kind: "controller", Level: "warn", Text: "etcd ran out of space; history compacted and alarm cleared"})
	}
	if known && s.leads() {
		return s.cat.SetFullness(ctx, s.session(), f)
	}
	return nil
}

// census finds the users whose records exceed their share of the catalog. It reads
// nothing while the whole catalog is smaller than one share.
type census struct {
	inUse int64     // inUse is etcd's usage at the last census.
	over  bool      // That census found an owner over the share.
	rest  time.Time // No census starts before this time.
	last  time.Time
}

func (c *census) run(ctx context.Context, s *Membership) {
	st, err := s.EtcdStatus(ctx)
	if err != nil {
		return
	}
	var owners []string
	if start := time.Now(); !s.leads() || st.InUse < st.Share() {
		*c = census{}
	} else {
		due := c.over || st.InUse >= c.inUse+st.Share()/4 || start.Sub(c.last) >= censusEvery
		if !due || start.Before(c.rest) {
			return
		}
		owners, err = s.cat.OwnersAbove(ctx, st.Share())
		c.rest = time.Now().Add(4 * time.Since(start))
		if err != nil {
			s.log.Debug("catalog not summed up by user; retrying", "err", err)
			return
		}
		c.inUse, c.over, c.last = st.InUse, len(owners) > 0, start
	}
	m := &s.etcdAccess.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.owners = owners
}

// DialExternalEtcd connects to the etcd that the settings name.
func DialExternalEtcd(ctx context.Context, cfg *Config, log *slog.Logger) (*kv.Etcd, error) {
	x := kv.ExternalEtcd{Endpoints: cfg.Etcd, CA: cfg.EtcdCA, Cert: cfg.EtcdCert, Key: cfg.EtcdKey, User: cfg.EtcdUser, Quota: cfg.EtcdQuota}
	var client *kv.Etcd
	dial := func(password string) (err error) {
		x.Password = password
		client, err = x.Dial(ctx, log)
		return err
	}
	var err error
	if cfg.EtcdPasswordFile == "" {
		err = dial(cfg.EtcdPassword)
	} else if file, unreadable := textfile.ReadPassword(cfg.EtcdPasswordFile); unreadable != nil {
		err = fmt.Errorf("setting etcd-password-file: %w: %w", unreadable, atoll.ErrInvalid)
	} else {
		_, err = file.Try(dial)
	}
	if errors.Is(err, atoll.ErrDenied) {
		err = api.WithHint(err, "check --etcd-ca, --etcd-cert, --etcd-key, --etcd-user and --etcd-password-file")
	}
	return client, err
}
