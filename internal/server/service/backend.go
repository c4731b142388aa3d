package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/history"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// Options are what a backend needs.
type Options struct {
	Catalog *catalog.Catalog
	Media   *mediaset.Set
	Exports *export.Service
	Quotas  *quota.Service
	Stats   *mediastats.Stats
	Router  *route.Router
	Disks   *disks.Set
	Health  *health.Monitor
	Auth    *auth.Service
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
	Settings func() []*atollv1.Setting
	// Voters lists the servers whose etcd members vote.
	Voters func(context.Context) ([]string, error)
	// Session returns the server's present session.
	Session func() *catalog.Session
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// Stopping is closed when the server begins to stop. Group counts goroutines that end then.
	Stopping   <-chan struct{}
	Group      *sync.WaitGroup
	Background *qos.Background
	Log        *slog.Logger

	Node, Gateway bool          // These are the server's roles.
	Replicas      int           // Replicas is the default for new media. With 0, the number of nodes decides.
	RepairFrom    time.Duration // RepairFrom is how long a node is down before it counts as lost.
	TrashKeep     time.Duration // If TrashKeep is 0, removed media are deleted immediately.
	Version       string
	Demo          bool
}

// Backend does what the control API asks for about media, names, users and nodes. Its
// methods may be called concurrently.
type Backend struct {
	opts     Options
	cat      *catalog.Catalog
	volumes  *mediaset.Set
	router   *route.Router
	disks    *disks.Set
	monitor  *health.Monitor
	logins   *auth.Service
	rpcs     rpcTable
	tasks    *taskSet
	groups   *groupSet
	session  func() *catalog.Session
	note     func(context.Context, catalog.Event)
	stopping <-chan struct{}
	wg       *sync.WaitGroup
	log      *slog.Logger

	history      *history.Recorder                     // StartHistory sets this field.
	judge        atomic.Pointer[controller.MediaJudge] // See mediaJudge.
	versionBytes versionBytes
	freezes      freezeSet
	unlogged     unloggedSet
	largeTurn    *semaphore.Weighted // snapshotMany holds it.
	largeCalls   atomic.Int32        // So many calls of snapshotMany hold or await the turn.
}

var _ api.DemoBackend = (*Backend)(nil)

// New returns a backend without tasks.
func New(o Options) *Backend {
	return &Backend{
		opts: o, cat: o.Catalog, volumes: o.Media, router: o.Router, disks: o.Disks, monitor: o.Health, logins: o.Auth,
		rpcs: newRPCTable(allRPCs()), tasks: newTaskSet(), groups: newGroupSet(), session: o.Session, note: o.Note, stopping: o.Stopping, wg: o.Group, log: o.Log,
		largeTurn: semaphore.NewWeighted(1),
	}
}

// Close cancels the tasks and waits for them.
func (b *Backend) Close() error { return b.tasks.close() }

// Nodes implements api.Backend.
func (b *Backend) Nodes(context.Context) ([]*atollv1.Node, error) {
	local := map[atoll.NodeID]*disks.Disk{}
	for _, k := range b.disks.List() {
		local[k.Record.ID] = k
	}
	var out []*atollv1.Node
	st := b.cat.State()
	if !b.monitor.HasQuorum() {
		st = b.withSilentNodes(st)
	}
	for _, n := range st.Nodes {
		m := &atollv1.Node{
			Id: uint32(n.ID), State: string(n.State), Up: n.Up && !n.Report.Silent, Condition: disks.Condition(n), Host: n.Host, Rack: n.Rack, Address: n.Addr,
			Process: n.Process.String(), Disk: n.Disk.String(), TotalBytes: n.Report.Total, FreeBytes: n.Report.Free,
			Segments: int32(n.Report.Segments), OpenSegments: int32(n.Report.Open), Errors: n.Report.Errors,
			AppendP99: durationpb.New(n.Report.P99), DiskClass: n.Class(), Directory: n.Path,
		}
		if k := local[n.ID]; k != nil {
			m.Path, m.Directory = k.Path, k.Path
			if k.Fate != "" {
				m.Condition, m.Up = k.Fate, k.Node != nil
			}
		}
		out = append(out, m)
	}
	moves(st, out)
	sort.Slice(out, func(i, j int) bool { return out[i].Id < out[j].Id })
	return out, nil
}

// defaultReplicas returns the number of replicas of a volume that specifies none.
func (b *Backend) defaultReplicas() int {
	return controller.DefaultCopies(b.cat.State(), b.opts.Replicas)
}

// CreateVolume implements api.Backend.
func (b *Backend) CreateVolume(ctx context.Context, r *atollv1.CreateVolumeRequest) (*atollv1.Volume, error) {
	if err := catalog.ValidateName(r.Name); err != nil {
		return nil, err
	}
	kind, err := naming.ParseKind(r.Kind)
	if err != nil {
		return nil, err
	}
	if kind != catalog.KindVolume && r.SizeBytes == 0 {
		r.SizeBytes = atoll.MaxVolumeSize // This is only address space, and takes no disk space.
	}
	if err := volume.CheckSize(r.SizeBytes); err != nil {
		return nil, err
	}
	if r.Owner != "" {
		if err := catalog.CheckUserName(r.Owner); err != nil {
			return nil, err
		}
	}
	limits, err := quota.ChangeLimits(qos.Limits{}, r.Limits)
	if err != nil {
		return nil, err
	}
	policy, err := b.redundancy(r.Redundancy, int(r.Replicas))
	if err != nil {
		return nil, err
	}
	classes := changeClasses(catalog.Classes{Compress: r.Compress}, &r.DiskClass, &r.ColdClass, r.ColdAfter)
	if err := cmp.Or(checkCompression(r.Compress, kind), b.checkClasses(withClasses(policy, classes), catalog.Policy{})); err != nil {
		return nil, err
	}
	m := catalog.Medium{
		Name: r.Name, Kind: kind, State: catalog.MediumLive, Owner: cmp.Or(r.Owner, catalog.Root), Size: r.SizeBytes,
		Created: time.Now().UTC(),
	}
	asked := settings.Settings{Cache: settings.CacheMode(r.Cache), Description: r.Description, Redundancy: policy, Classes: classes, Limits: limits}
	asked.MinReplicas, asked.Exclusive, asked.Compress = int(r.MinReplicas), r.Exclusive, r.Compress
	if err := settings.Create(&m, asked, r.Properties); err != nil {
		return nil, err
	}
	if err := b.checkParent(ctx, r.Name, r.NoParents); err != nil {
		return nil, err
	}
	api.NoteKind(ctx, r.Name, string(kind))
	defer b.opts.Stats.Timed(kind, "create")()
	rec, err := medium.Create(ctx, b.volumes.MediumOptions(), m)
	if err != nil {
		return nil, b.explainHomeConflict(ctx, m, naming.Named(naming.Taken("create "+naming.KindName(kind), r.Name, err), m))
	}
	return b.describe(rec), nil
}

// checkReplicas refuses more replicas than there are nodes to hold them.
func (b *Backend) checkReplicas(n int) error {
	if n < 1 || n > atoll.MaxCopies {
		return fmt.Errorf("%d replicas: want 1 to %d: %w", n, atoll.MaxCopies, atoll.ErrInvalid)
	}
	if have := b.ActiveNodes(); n > have {
		return api.WithHint(fmt.Errorf("%d replicas need as many nodes, there are %d: %w", n, have, atoll.ErrInvalid),
			"use fewer replicas or add nodes")
	}
	return nil
}

// Volumes lists block volumes for Curve's gateway.
func (b *Backend) Volumes(ctx context.Context, after string, limit int) ([]*atollv1.Volume, error) {
	return b.listMedia(ctx, "", after, limit)
}

// Media implements api.Backend.
func (b *Backend) Media(ctx context.Context, what, after string, limit int) ([]*atollv1.Volume, error) {
	out, err := b.listMedia(ctx, what, after, limit)
	if err == nil {
		page := &atollv1.ListVolumesRequest{Kind: what, After: after, Limit: int32(limit)}
		b.addRemoteUsage(ctx, out, func(ctx context.Context, c *api.Client) ([]*atollv1.Volume, error) {
			r, err := c.Volumes.ListVolumes(ctx, page)
			return r.GetVolumes(), err
		})
	}
	return out, err
}

const (
	// allKinds selects media of every kind in a listing.
	allKinds = "all"
	// maxPage is the most media that one call lists.
	maxPage = 1000
)

// listMedia lists a page of media without asking other servers.
func (b *Backend) listMedia(ctx context.Context, what, after string, limit int) ([]*atollv1.Volume, error) {
	kind, err := naming.ParseKind(what)
	if err != nil && what != allKinds {
		return nil, err
	}
	var out []*atollv1.Volume
	g := b.localState()
	for scan := limit; len(out) < limit; scan = maxPage { // Small pages would be many if the kind is rare.
		recs, err := b.cat.Media(ctx, after, scan)
		if err != nil {
			return nil, err
		}
		for _, r := range recs {
			wantedKind := r.Kind == kind || what == allKinds
			if wantedKind && r.State == catalog.MediumLive && len(out) < limit {
				out = append(out, b.describeAt(g, r))
			}
		}
		if len(recs) < scan {
			break
		}
		after = recs[len(recs)-1].Name
	}
	return out, b.addHeads(ctx, out)
}

// addHeads fills in what the heads of media say.
func (b *Backend) addHeads(ctx context.Context, media []*atollv1.Volume) error {
	ids := make([]atoll.MediumID, 0, len(media))
	for _, v := range media {
		id, err := atoll.ParseMediumID(v.Id)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}
	heads, err := b.cat.HeadsOf(ctx, ids)
	if err != nil {
		return err
	}
	for i, v := range media {
		if h, ok := heads[ids[i]]; ok {
			b.addHead(v, h)
		}
	}
	return nil
}

// servedBy returns the process ID and the display name of the primary that a head names. Both are
// empty when no server has the medium open.
func (b *Backend) servedBy(h catalog.Head) (id, name string) {
	all := b.cat.State().Processes
	p, alive := all[h.Process]
	if !alive {
		return "", ""
	}
	for _, q := range all {
		if q.Host == p.Host && q.ID != p.ID && p.API != "" {
			return p.ID.String(), p.APIForClients()
		}
	}
	return p.ID.String(), p.Host
}

func (b *Backend) findWorkingState(ctx context.Context, name string, _ *atollv1.GetVolumeRequest) (catalog.Medium, error) {
	name, spec, err := naming.SplitSpec(name)
	if err == nil && !spec.IsZero() {
		err = api.WithHint(fmt.Errorf("volume %q: a version was named: %w", name, atoll.ErrInvalid), "\"atoll versions "+name+"\" shows its versions")
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, b.cat, name)
}

// getVolumeHere is Volume at the primary, or at any server if that does not answer.
func (b *Backend) getVolumeHere(ctx context.Context, rec catalog.Medium, r *atollv1.GetVolumeRequest) (*atollv1.Volume, error) {
	if r.Open {
		o, err := b.volumes.Acquire(ctx, rec)
		if err != nil {
			return nil, err
		}
		defer o.Release()
	}
	v := b.describe(rec)
	if v.Mirror != "" { // Clients open this version, so its number must not lag.
		v.MirrorVersion, _ = mediaset.MirrorVersion(ctx, b.cat, rec)
	}
	if rec.Parent != nil {
		v.Parent, v.KeptBytes = b.parentName(ctx, *rec.Parent), b.keptFor(ctx, rec)
		shared, err := b.monitor.SharedRedundancy(ctx, rec)
		if err != nil {
			return nil, err
		}
		v.SharedRedundancy = shared
	}
	if h, err := b.cat.Head(ctx, rec.ID); err == nil {
		b.addHead(v, h)
	}
	return v, nil
}

// parentName returns NAME@VERSION of a clone's parent, with the parent's id if it has no name any more.
func (b *Backend) parentName(ctx context.Context, p catalog.Parent) string {
	m, err := b.cat.Medium(ctx, p.Medium)
	if err != nil || m.State != catalog.MediumLive {
		return fmt.Sprintf("%v@%d", p.Medium, p.Version)
	}
	if o := b.volumes.Lookup(p.Medium); o != nil {
		st := o.State()
		if v := st.Find(p.Version); v != nil && !v.Hidden() {
			return m.Name + "@" + naming.VersionLabel(*v)
		}
	}
	return fmt.Sprintf("%s@%d", m.Name, p.Version)
}

// localState is a snapshot of this server's open media and connections, taken once to describe many volumes.
type localState struct {
	connections map[string]int32 // The key is the export's name.
	open        map[atoll.MediumID]*mediaset.Handle
	keys        bool // Addresses come with keys, where the gateway asks for them.
}

func (b *Backend) localState() localState {
	g := localState{connections: map[string]int32{}, open: map[atoll.MediumID]*mediaset.Handle{}}
	for _, c := range b.opts.Exports.Connections() {
		g.connections[c.Export]++
	}
	for _, o := range b.volumes.Handles() {
		g.open[o.ID()] = o
	}
	return g
}

// describe returns what this server knows about a volume. The URLs include access keys, so the result
// is only for a caller who may use the volume.
func (b *Backend) describe(r catalog.Medium) *atollv1.Volume {
	g := b.localState()
	g.keys = true
	return b.describeAt(g, r)
}

func (b *Backend) describeAt(g localState, r catalog.Medium) *atollv1.Volume {
	s := settings.Of(r)
	v := &atollv1.Volume{
		Id: r.ID.String(), Name: r.Name, SizeBytes: r.Size, Replicas: int32(s.Redundancy.Replicas), Redundancy: s.Redundancy.Redundancy(), Cache: string(s.Cache),
		Created: timestamppb.New(r.Created), Owner: r.Owner, Urls: b.mediumURLs(r, g.keys), Description: s.Description,
		Connections: g.connections[r.Name], Properties: settings.Properties(r), Limits: quota.LimitsMessage(s.Limits), Schedule: s.Schedule, Kind: string(r.Kind), QuotaBytes: s.Quota,
	}
	if r.Parent != nil {
		v.Parent = fmt.Sprintf("%v@%d", r.Parent.Medium, r.Parent.Version)
	}
	v.RemoteCopies, v.Incomplete = copyStates(b.cat.State(), r), settings.Incomplete.Of(r) != ""
	v.Attachments = attachmentMessages(export.Attachments(r), g.open[r.ID])
	v.Encryption, v.Exclusive = encryptionOf(r), s.Exclusive
	addClasses(v, r.Policy.Classes)
	v.Public = settings.IsPublic(r)
	v.LockedUntil, v.ScheduleLock, v.ScheduleSkipsUnchanged = lockedUntil(r.Lock, b.cat.Clock().Read()), scheduleLock(s), s.SkipUnchanged
	v.MinReplicas, v.EffectiveMinReplicas = int32(s.MinReplicas), int32(settings.MinReplicas(b.cat.State(), &r))
	b.addMirror(v, r)
	if r.Trash != nil {
		v.Expires = timestamppb.New(r.Trash.Expires)
	}
	if o := g.open[r.ID]; o != nil {
		describeOpen(v, o)
	}
	if r.Kind != catalog.KindVolume {
		v.SizeBytes = 0 // The size is only address space.
	}
	v.Health = string(b.mediaJudge().Judge(factsOf(b.cat.State(), r, g.open[r.ID], nil)).Grade)
	return v
}

// describeOpen adds the figures that only an open volume has.
func describeOpen(v *atollv1.Volume, o *mediaset.Handle) {
	ms := o.Medium().Stats()
	v.Open, v.Epoch, v.SizeBytes = true, uint64(ms.Epoch), o.Volume().Size()
	addSummary(v, o.Summary())
	// Neither Stored nor Log counts what open segments hold from before the mark, but all live data is in
	// some segment.
	v.LogBytes, v.LiveBytes, v.Segments = proto.Int64(max(ms.Stored+ms.Log, ms.Live-v.Compression.GetSavedBytes())), proto.Int64(ms.Live), proto.Int32(int32(ms.Segments))
	v.CodedBytes, v.RawBytes = proto.Int64(ms.Coded), proto.Int64(ms.Raw)
	v.ReclaimableBytes, v.ShortSegments = proto.Int64(ms.Reclaimable), proto.Int32(int32(ms.Unverified))
}

// mediumURLs lists how to reach a medium.
func (b *Backend) mediumURLs(r catalog.Medium, keys bool) []string {
	if r.Kind != catalog.KindVolume {
		return nil
	}
	return b.opts.URLs(r, r.Name, keys)
}

func (b *Backend) findToResize(ctx context.Context, name string, r *atollv1.ResizeVolumeRequest) (catalog.Medium, error) {
	if err := volume.CheckSize(r.SizeBytes); err != nil {
		return catalog.Medium{}, err
	}
	vol, version, _ := naming.SplitName(name)
	if version != "" {
		return catalog.Medium{}, fmt.Errorf("resize %q: a version cannot be resized: %w", name, atoll.ErrReadOnly)
	}
	return naming.FindVolume(ctx, b.cat, vol)
}

// resizeVolumeHere is ResizeVolume at the primary. An import that is under way resizes its
// volume under the name of its export.
func (b *Backend) resizeVolumeHere(ctx context.Context, rec catalog.Medium, r *atollv1.ResizeVolumeRequest) (*atollv1.Volume, error) {
	vol, _, staging := naming.SplitName(r.Name)
	size, shrink := r.SizeBytes, r.Shrink
	if size < rec.Size && !shrink {
		return nil, api.WithHint(fmt.Errorf("resize volume %q from %s to %s would discard the data beyond the new size: %w", vol, atoll.FormatSize(rec.Size), atoll.FormatSize(size), atoll.ErrInvalid),
			"pass --shrink to confirm")
	}
	o, err := b.volumes.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	if err := o.Admit(staging); err != nil {
		return nil, err
	}
	defer b.opts.Stats.Timed(rec.Kind, "resize")()
	resize := func() error { return o.Volume().Resize(ctx, size) }
	switch {
	case size >= o.Volume().Size():
		err = resize()
	case staging != "":
		err = export.Of(o).WhileDetached(ctx, resize)
	default:
		err = b.whileUnused(ctx, rec, o, resize)
	}
	if err != nil {
		return nil, naming.Named(err, rec)
	}
	export.Of(o).ReconnectAttachments()
	if rec, err = b.cat.Medium(ctx, rec.ID); err != nil {
		return nil, err
	}
	return b.describe(rec), nil
}

// Inject implements api.DemoBackend.
func (b *Backend) Inject(ctx context.Context, id atoll.NodeID, fault string, delay time.Duration) (string, error) {
	return b.disks.Inject(ctx, id, fault, delay)
}

// AddNode implements api.DemoBackend.
func (b *Backend) AddNode(ctx context.Context) (atoll.NodeID, string, error) {
	return b.disks.AddDemo(ctx)
}
