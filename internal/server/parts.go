package server

import (
	"context"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/browse"
	"github.com/atollstore/atoll/internal/backup/mirror"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/cluster/signon"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/service"
)

// This file makes the parts of a server, and gives each what it needs of the others.

func (s *Server) newMembership() {
	s.neighbours = member.NewPeers(s.self.Net, s.home.Identity)
	s.membership = member.New(member.Options{
		Config: s.self, DataDir: s.home, Peers: s.neighbours, Session: s.session, Leads: s.leads, Note: s.events.Note, Fail: s.fail,
		Rekey: func(ctx context.Context) error { return s.logins.Keys.Reload(ctx, s.cat) },
		Jobs:  s.jobs, Group: &s.wg, Log: s.log, Metrics: s.metrics.catalog,
		Demo: s.opts.Demo, Offline: s.opts.offline, Level: s.opts.level, EtcdQuota: s.opts.etcdQuota, RenewEvery: s.opts.renewLook,
	})
}

func (s *Server) newDisks() {
	s.disks = disks.New(disks.Options{
		Catalog: s.cat, Nodes: s.nodes, DataDir: s.home, Session: s.session, Cluster: s.cluster.ID, Addr: s.self.Reach(s.members.Addr()), Rack: s.cfg.Rack,
		Paths: s.cfg.disks(), Configured: s.cfg.Disks, DiskLimit: s.cfg.DiskLimit, Spare: s.cfg.Spare, Memory: s.memory, Faults: s.opts.Faults,
		Dirs: s.opts.Machine.Disks, Background: s.users, Log: s.log, Metrics: s.metrics.node, Progress: s.opts.Progress,
	})
}

// openVolumes makes the set of open media and all that works on it.
func (s *Server) openVolumes(_, bg context.Context) error {
	s.stats = mediastats.New(s.reg)
	s.quotas = quota.New(quota.Options{
		Catalog: s.cat, Nodes: s.nodes, Session: s.session, Handles: func() []*mediaset.Handle { return s.volumes.Handles() }, Log: s.log,
	})
	s.volumes = mediaset.New(mediaset.Options{
		NewQuota: s.quotas.NewAccount, Pool: s.quotas.Pool(), Observer: s.stats, CheckpointBytes: s.opts.Machine.CheckpointBytes,
		ManifestAfter: s.opts.Machine.ManifestAfter,
		NewExport:     func(o *mediaset.Handle) mediaset.Export { return s.exports.NewVolume(o) },
		Catalog:       s.cat, Nodes: s.nodes, Session: s.session, Note: s.events.Note, Stopping: s.stopping, Memory: s.memory, Demo: s.opts.Demo,
		Keys: s.keys, Background: s.users, Log: s.log, Registry: s.reg, MediumMetrics: s.metrics.medium, StreamMetrics: s.metrics.stream,
	})
	s.exports = export.New(s.volumes, s.cat, s.stats)
	s.reg.MustRegister(mediastats.Collector(s.volumes))
	s.onStop(s.volumes.Close)
	s.wg.Go(func() { ingest.WatchImports(bg, s.volumes, s.exports) })
	s.wg.Go(func() { s.volumes.Run(bg) })
	s.wg.Go(func() { s.quotas.Run(bg, s.jobs) })
	s.onStop(s.neighbours.Close)
	s.logins = auth.New(s.cat, s.home.Identity)
	s.logins.Note = s.events.Note
	s.wg.Go(func() { s.logins.Review(bg) })
	copies := browse.New(browse.Options{Catalog: s.cat, Media: s.volumes, Memory: s.memory.Share(budget.Copies), Log: s.log, Registry: s.reg})
	s.wg.Go(func() { copies.Run(bg) })
	s.router = route.New(route.Options{
		Catalog: s.cat, Media: s.volumes, Exports: s.exports, Copies: copies, Peers: s.neighbours, Auth: s.logins, Identity: s.home.Identity, Session: s.session, Note: s.events.Note, Log: s.log,
		Net: s.self.Net, FollowAfter: s.cfg.FollowAfter, NodeRequests: s.wirePeers.Requests,
	})
	s.onStop(s.router.Close)
	s.frontends = s.newFrontends()
	s.newControl()
	s.onStop(s.control.Close)
	m := s.control.Manage
	mirrors := mirror.New(mirror.Options{
		Catalog: s.cat, Media: s.volumes, Router: s.router, Policies: m.Policies, Versions: m.Versions, Remover: m.Remover, Memory: s.memory, Session: s.session, Leads: s.leads,
		Background: s.users, Note: s.events.Note, Log: s.log,
	})
	s.control.Mirrors, s.control.Mounts = mirrors, s.files
	if s.opts.offline {
		return nil
	}
	s.worker = maintenance.New(maintenance.Options{
		Catalog: s.cat, Nodes: s.nodes, Media: s.volumes, Quotas: s.quotas, Client: s.router.Client, Versions: m.Versions, StepAuthorities: s.membership.StepAuthorities,
		Leads: s.leads, Note: s.events.Note, Fail: s.fail, Stopping: s.stopping, Log: s.log, Registry: s.reg,
		Jobs: s.jobs, Keys: s.keys, RepairFrom: s.cfg.RepairFrom, Level: s.opts.level, AutoFinalize: s.cfg.AutoFinalize || s.opts.Demo, Demo: s.opts.Demo,
	})
	s.wg.Go(func() { s.worker.Run(bg) })
	s.wg.Go(func() { mirrors.Run(bg) })
	s.wg.Go(func() { s.signOn.Run(bg, s.jobs, s.leads) })
	jobs := offsite.NewRunner(offsite.Options{
		Catalog: s.cat, Media: s.volumes, Versions: m.Versions, Records: m.Records, Remover: m.Remover, Session: s.session, Leads: s.leads, Note: s.events.Note,
		Jobs: s.jobs, Stopping: s.stopping, Memory: s.memory.Share(budget.Remotes), Background: s.users, Log: s.log,
	})
	s.wg.Go(func() { jobs.Run(bg) })
	s.wg.Go(func() { s.stats.ReportLoad(bg, s.stopping, s.session, s.opts.weighEvery) })
	return nil
}

func (s *Server) newControl() {
	s.signOn = signon.New(signon.Options{
		Catalog: s.cat, Keys: s.keys, Net: s.self.Net, Note: s.events.Note,
		CheckName: func(ctx context.Context, name string) error { return service.CheckNewUserName(ctx, s.cat, name) },
	})
	s.monitor = health.New(health.Options{
		Catalog: s.cat, Nodes: s.nodes, Membership: s.membership, Disks: s.disks, Media: s.volumes, Router: s.router, Net: s.self.Net, Keys: s.keys,
		Session: s.session, Leads: s.leads, Note: s.events.Note, Group: &s.wg, Log: s.log, Registry: s.reg,
		Jobs: s.jobs, Data: s.cfg.Data, Replicas: s.cfg.Replicas, DiagnoseSignOn: s.signOn.Diagnose,
		ExternalEtcd: len(s.cfg.Etcd) > 0, OpenGateways: s.openGateways, PingRedis: s.redis.Ping, Yield: s.opts.Machine.Yield, Demo: s.opts.Demo,
	})
	s.control = service.New(service.Options{
		Options: manage.Options{
			Catalog: s.cat, Media: s.volumes, Exports: s.exports, Stats: s.stats, Router: s.router, Session: s.session, Note: s.events.Note,
			Stopping: s.stopping, Group: &s.wg, Log: s.log, Replicas: s.cfg.Replicas, TrashKeep: s.cfg.TrashKeep,
		},
		Quotas: s.quotas, Disks: s.disks, Health: s.monitor, Auth: s.logins, Membership: s.membership, URLs: s.nbd.URLs, SharedURL: s.sharedURL, Redis: s.redis,
		Mounts: s.files, Settings: s.cfg.settingMessages, Keys: s.keys, KeySource: s.cfg.Key, Background: s.users, Node: s.cfg.has("node"), Gateway: s.cfg.has("gateway"),
		RepairFrom: s.cfg.RepairFrom, Version: s.opts.Version, Demo: s.opts.Demo, Buckets: s.s3, S3Addr: s.S3Addr, Advertised: s.cfg.advertised,
	})
}

func (s *Server) startHistory(context.Context, context.Context) error {
	s.onStop(s.control.StartHistory(s.home.Path("history"), s.opts.historyStep))
	return nil
}

func (c *Config) settingMessages() (out []*atollv1.Setting) {
	for _, s := range c.Settings() {
		out = append(out, &atollv1.Setting{Key: s.Key, Value: s.Value, Origin: s.Origin})
	}
	return out
}
