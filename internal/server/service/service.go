package service

import (
	"maps"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/history"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
	"github.com/atollstore/atoll/internal/server/health"
)

// Options are what the services need in all.
type Options struct {
	manage.Options
	Quotas     *quota.Service
	Disks      *disks.Set
	Health     *health.Monitor
	Auth       *auth.Service
	Membership *member.Membership
	// Keys are the server's cluster keys, nil if it has none, and KeySource is where they come from.
	Keys      *crypt.Keyring
	KeySource crypt.Source
	// URLs lists the NBD addresses of an export; with keys, they open it for anyone.
	URLs func(r catalog.Medium, export string, keys bool) []string
	// SharedURL returns a medium's URL at the load balancer, or "".
	SharedURL func(*atollv1.Volume) string
	// Redis and Mounts are the gateways that are asked for their clients.
	Redis  RedisGateway
	Mounts ClientLister
	// Buckets is the gateway that knows the rules of buckets.
	Buckets BucketGateway
	// S3Addr returns the address for S3 clients, or "".
	S3Addr func() string
	// Advertised returns the address that clients are given for a listener.
	Advertised func(addr string) string
	// Settings lists the server's settings.
	Settings   func() []*atollv1.Setting
	Background *qos.Background

	Node, Gateway bool          // These are the server's roles.
	RepairFrom    time.Duration // RepairFrom is how long a node is down before it counts as lost.
	Version       string
	Demo          bool
}

// API is the control API below its transport. Services checks no permissions: the transport and Control ask Gate first.
// The caller of New adds Services.Mirrors and Services.Mounts. All methods may be called concurrently.
type API struct {
	api.Services
	Gate    *Gate
	Auditor *Auditor
	Checker *Checker
	Control *frontend.Control // Control is for gateways.
	Manage  manage.Parts      // Manage is for background work.

	tasks   *taskService
	insight *insightService
}

// New makes the services, each from those above it, and gives each what it uses.
func New(o Options) *API {
	table := rpcTable{} // Its rows name methods of the services, so it is filled last.
	calls := route.Forwarder{Router: o.Router, Find: table.target}
	m := manage.New(o.Options, calls)
	restorer := &offsite.Restorer{Catalog: o.Catalog, Media: o.Media, Note: o.Note, Policies: m.Policies, Remover: m.Remover}
	describe := &describer{cat: o.Catalog, media: o.Media, router: o.Router, exports: o.Exports, urls: o.URLs, log: o.Log}
	lookup := &finder{cat: o.Catalog, router: o.Router, policies: m.Policies}
	writers := &nbdWriters{cat: o.Catalog, router: o.Router, exports: o.Exports, session: o.Session}
	checker := &Checker{cat: o.Catalog, media: o.Media, monitor: o.Health, background: o.Background, log: o.Log}
	tasks := &taskService{cat: o.Catalog, media: o.Media, router: o.Router, session: o.Session, log: o.Log, running: newTaskSet()}
	gate := &Gate{cat: o.Catalog, rpcs: table, logins: o.Auth, versions: m.Versions, tasks: tasks, sharedURL: o.SharedURL, note: o.Note}
	auditor := &Auditor{cat: o.Catalog, rpcs: table, note: o.Note}
	cluster := &clusterService{
		cat: o.Catalog, media: o.Media, router: o.Router, policies: m.Policies, versions: m.Versions, describer: describe, disks: o.Disks, monitor: o.Health,
		membership: o.Membership, keys: o.Keys, keySource: o.KeySource, redis: o.Redis, s3Addr: o.S3Addr, advertised: o.Advertised, settings: o.Settings, session: o.Session,
		note: o.Note, log: o.Log, isNode: o.Node, isDemo: o.Demo, repairFrom: o.RepairFrom, version: o.Version,
	}
	hosts := &hostService{cat: o.Catalog, router: o.Router, membership: o.Membership, session: o.Session}
	members := &memberService{membershipCalls: o.Membership, cat: o.Catalog, router: o.Router, session: o.Session, describer: describe, stopping: o.Stopping, log: o.Log}
	volumes := &volumeService{
		cat: o.Catalog, media: o.Media, router: o.Router, policies: m.Policies, records: m.Records, remover: m.Remover, describer: describe, finder: lookup, writers: writers,
		checker: checker, calls: calls, monitor: o.Health, logins: o.Auth, quotas: o.Quotas, stats: o.Stats, session: o.Session, note: o.Note, stopping: o.Stopping,
		wg: o.Group, log: o.Log, isGateway: o.Gateway,
	}
	versions := &versionService{
		Versions: m.Versions, cat: o.Catalog, media: o.Media, router: o.Router, records: m.Records, describer: describe, finder: lookup, writers: writers, tasks: tasks,
		calls: calls, monitor: o.Health, stats: o.Stats, urls: o.URLs, note: o.Note, log: o.Log, isGateway: o.Gateway,
	}
	names := &namespaceService{
		cat: o.Catalog, media: o.Media, router: o.Router, records: m.Records, remover: m.Remover, describer: describe, calls: calls, note: o.Note, log: o.Log,
	}
	trash := &trashService{cat: o.Catalog, media: o.Media, calls: calls, records: m.Records, remover: m.Remover, describer: describe, note: o.Note, log: o.Log}
	users := &userService{cat: o.Catalog, logins: o.Auth, membership: o.Membership}
	remotes := &remoteService{
		cat: o.Catalog, media: o.Media, router: o.Router, policies: m.Policies, versions: m.Versions, restorer: restorer, cluster: cluster, keys: o.Keys, note: o.Note,
	}
	insight := &insightService{
		cat: o.Catalog, media: o.Media, router: o.Router, policies: m.Policies, gate: gate, calls: calls, rpcs: table, logins: o.Auth, exports: o.Exports, stats: o.Stats,
		redis: o.Redis, mounts: o.Mounts, session: o.Session, log: o.Log, version: o.Version,
	}
	encryption := &encryptionService{
		cat: o.Catalog, router: o.Router, calls: calls, tasks: tasks, keys: o.Keys, keySource: o.KeySource, session: o.Session, note: o.Note,
	}
	buckets := &s3Service{cat: o.Catalog, calls: calls, keys: o.Keys, buckets: o.Buckets}
	demo := &demoService{disks: o.Disks}
	maps.Copy(table, newRPCTable(allRPCs(lookup, cluster, trash, volumes, versions, remotes, buckets)))
	all := api.Services{
		Cluster: cluster, Members: members, Hosts: hosts, Volumes: volumes, Versions: versions, Names: names, Trash: trash, Users: users,
		Tasks: tasks, Remotes: remotes, Insight: insight, Keys: encryption, S3: buckets, Demo: demo,
	}
	control := frontend.NewControl(frontend.ControlOptions{
		Services: all, Rights: gate, Auditor: auditor, ListMedia: volumes.listMedia, BindKeys: o.Auth.BindKeys, SetOwnerLimits: names.SetOwnerLimits,
	})
	return &API{Services: all, Gate: gate, Auditor: auditor, Checker: checker, Control: control, Manage: m, tasks: tasks, insight: insight}
}

// StartHistory records the cluster's history, in a file at path, until stop is called. Call it
// when the gateways have started, and before the API serves. A step of 0 is the default.
func (a *API) StartHistory(path string, step time.Duration) (stop func() error) {
	a.insight.history = history.Start(history.Options{Cluster: recordedCluster{a.insight}, Path: path, Step: step, Log: a.insight.log})
	return a.insight.history.Close
}

// Close cancels the tasks and waits for them.
func (a *API) Close() error { return a.tasks.running.close() }
