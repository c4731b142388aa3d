package member

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// OpenCatalog starts or reaches etcd and loads the catalog. Call CloseCatalog afterwards, also when it fails.
func (s *Membership) OpenCatalog(ctx context.Context) (err error) {
	if err := s.refuseCloneByAddress(ctx); err != nil {
		return err
	}
	kv, err := s.ReachCatalog(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	cat, err := s.loadCatalog(ctx, kv)
	if Unreached(err) && len(s.etcdAccess.tunnels()) > 0 {
		return fmt.Errorf("wait for a majority of the controllers %v: %w; %s", s.home.otherKnown(s.cfg), err, newAddressesHint)
	}
	if err != nil {
		return err
	}
	s.cat = cat
	s.etcdAccess.monitor.catalog.Store(cat)
	if s.home.rec.Served && cat.State().Cluster.ID.IsZero() {
		return api.WithHint(fmt.Errorf("the catalog is empty; it held the records of all volumes and nodes of cluster %v: %w", s.home.rec.Cluster, atoll.ErrNotExist),
			`"atoll cluster restore" or "atoll cluster recover" refills it from a backup; first check that the server is configured with the right etcd`)
	}
	s.cluster, err = cat.Init(ctx, catalog.Cluster{ID: s.home.rec.Cluster, Created: s.home.rec.Created, Level: s.opts.Level})
	if err == nil {
		err = catalog.CheckLevel(s.cluster, s.opts.Level)
	}
	if err != nil {
		return err
	}
	if s.cluster.ID != s.home.rec.Cluster {
		return fmt.Errorf("the catalog is of cluster %v, the data directory %s of cluster %v: %w", s.cluster.ID, s.cfg.Data, s.home.rec.Cluster, atoll.ErrIdentity)
	}
	if cat.State().Generation < s.home.generation() && len(s.etcdAccess.tunnels()) > 0 {
		return fmt.Errorf(`a controller among %v has the catalog from before a recovery; stop it, or remove "generation" from %s to use it: %w`,
			s.home.otherKnown(s.cfg), s.home.Path(RecordFile), atoll.ErrFenced)
	}
	if err := s.home.NoteGeneration(ctx, kv); err != nil {
		return err
	}
	if err := s.refuseCloneInCatalog(ctx, cat); err != nil {
		return err
	}
	if !s.home.rec.Served && !s.opts.Offline {
		return s.home.change(func(r *Record) { r.Served = true })
	}
	return nil
}

// loadCatalog opens the catalog. A controller that has just joined cannot read
// it before the others have made it a full member, so that is tried for a while.
func (s *Membership) loadCatalog(ctx context.Context, kv kv.KV) (*catalog.Catalog, error) {
	for {
		cat, err := catalog.OpenWith(ctx, kv, catalog.Options{Log: s.log, Metrics: s.opts.Metrics, Clock: s.cfg.Clock})
		if err == nil || s.home.rec.Etcd == "" || s.etcdAccess.member() == nil {
			return cat, err
		}
		s.log.Info("catalog not readable yet", "err", err)
		if retry.Sleep(ctx, 500*time.Millisecond) != nil {
			return nil, err
		}
	}
}

// Promote makes full members of those controllers that joined and have caught
// up.
func (s *Membership) Promote(ctx context.Context) {
	var announced, padded *kv.EtcdServer
	for range retry.Every(ctx, time.Second) {
		etcd := s.etcdAccess.member()
		if etcd == nil {
			continue
		}
		if announced != etcd {
			if err := etcd.Announce(ctx); err != nil {
				s.log.Debug("address of this controller not announced", "err", err)
			} else {
				announced = etcd
			}
		}
		if padded != etcd && kv.HadPeers(s.home.Path(EtcdDir)) && padLog(ctx, etcd) == nil {
			padded = etcd
		}
		done, err := etcd.PromoteLearners(ctx)
		if err != nil {
			s.log.Debug("controllers not looked at", "err", err)
		}
		for _, name := range done {
			s.log.Info("controller promoted", "member", name)
		}
	}
}

// startEtcd starts the embedded etcd member.
func (s *Membership) startEtcd(ctx context.Context) (*kv.EtcdServer, error) {
	o := kv.EtcdOptions{
		Dir: s.home.Path(EtcdDir), Name: s.home.rec.Member,
		// Each new etcd cluster gets its own ID, or members from before a restore could join it.
		ClusterToken: rand.Text(),
		ClientSocket: s.home.socket("etcd.sock"), Quota: s.opts.EtcdQuota, Log: s.log,
	}
	if !s.opts.Demo && !s.opts.Offline {
		o.PeerListen = listen.PortAfter(s.cfg.Listen, 2)
		o.PeerAddr = s.cfg.Reach(o.PeerListen)
		o.PeerTLS = kv.EtcdTLS{
			Cert: s.home.Path(KeysDir, "member.crt"), Key: s.home.Path(KeysDir, "member.key"), CA: s.home.Path(KeysDir, etcdTrust),
			ServerName: "localhost",
		}
		o.PeerGate, o.PeerSocket = s.home.Identity.EtcdTLS(s.home.Authority), s.home.socket("peer.sock")
		o.PeerDial, o.Seeds, o.WaitHint = s.home.Identity.ClientTLS(""), s.cfg.seeds(2), newAddressesHint
		o.Answers = func(ctx context.Context, name, addr string) bool {
			return s.identify(ctx, addr, quickDial).member == name
		}
	}
	if o.PeerAddr != "" {
		trusted, err := s.home.etcdTrusted()
		if err == nil {
			err = host.WriteFile(o.PeerTLS.CA, trusted)
		}
		if err != nil {
			return nil, fmt.Errorf("keys of etcd: %w", err)
		}
	}
	if s.home.rec.Etcd != "" {
		o.InitialCluster, o.Join = parseInitial(s.home.rec.Etcd), true
	}
	srv, err := kv.StartEtcd(ctx, o)
	if err != nil {
		return nil, err
	}
	s.wg.Go(func() {
		for err := range srv.Err() {
			if !srv.Retired() {
				s.fail(fmt.Errorf("etcd: %w", err))
			}
		}
	})
	s.wg.Go(func() {
		if err := srv.AwaitCrash(); err != nil && !srv.Retired() {
			s.fail(api.WithHint(fmt.Errorf("this server's etcd member has failed: %w", err), restartHint))
		}
	})
	return srv, nil
}

// parseInitial reads "name=addr,name=addr".
func parseInitial(text string) map[string]string {
	out := map[string]string{}
	for _, part := range strings.Split(text, ",") {
		if name, addr, ok := strings.Cut(part, "="); ok {
			out[name] = addr
		}
	}
	return out
}
