package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// describer turns the records of media into messages, with what this server knows of their state.
type describer struct {
	cat     *catalog.Catalog
	media   *mediaset.Set
	router  *route.Router
	exports *export.Service
	urls    func(r catalog.Medium, export string, keys bool) []string
	log     *slog.Logger
	judge   atomic.Pointer[controller.MediaJudge] // See mediaJudge.
}

// addHeads fills in what the heads of media say.
func (ds *describer) addHeads(ctx context.Context, media []*atollv1.Volume) error {
	ids := make([]atoll.MediumID, 0, len(media))
	for _, v := range media {
		id, err := atoll.ParseMediumID(v.Id)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}
	heads, err := ds.cat.HeadsOf(ctx, ids)
	if err != nil {
		return err
	}
	for i, v := range media {
		if h, ok := heads[ids[i]]; ok {
			ds.addHead(v, h)
		}
	}
	return nil
}

// servedBy returns the process ID and the display name of the primary that a head names. Both are
// empty when no server has the medium open.
func servedBy(cat *catalog.Catalog, h catalog.Head) (id, name string) {
	all := cat.State().Processes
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

// localState is a snapshot of this server's open media and connections, taken once to describe many volumes.
type localState struct {
	connections map[string]int32 // The key is the export's name.
	open        map[atoll.MediumID]*mediaset.Handle
	keys        bool // Addresses come with keys, where the gateway asks for them.
}

func (ds *describer) localState() localState {
	g := localState{connections: map[string]int32{}, open: map[atoll.MediumID]*mediaset.Handle{}}
	for _, c := range ds.exports.Connections() {
		g.connections[c.Export]++
	}
	for _, o := range ds.media.Handles() {
		g.open[o.ID()] = o
	}
	return g
}

// describe returns what this server knows about a volume. The URLs include access keys, so the result
// is only for a caller who may use the volume.
func (ds *describer) describe(r catalog.Medium) *atollv1.Volume {
	g := ds.localState()
	g.keys = true
	return ds.describeAt(g, r)
}

func (ds *describer) describeAt(g localState, r catalog.Medium) *atollv1.Volume {
	s := settings.Of(r)
	v := &atollv1.Volume{
		Id: r.ID.String(), Name: r.Name, SizeBytes: r.Size, Replicas: int32(s.Redundancy.Replicas), Redundancy: s.Redundancy.Redundancy(), Cache: string(s.Cache),
		Created: timestamppb.New(r.Created), Owner: r.Owner, Urls: ds.mediumURLs(r, g.keys), Description: s.Description,
		Connections: g.connections[r.Name], Properties: settings.Properties(r), Limits: quota.LimitsMessage(s.Limits), Schedule: s.Schedule, Kind: string(r.Kind), QuotaBytes: s.Quota,
	}
	if r.Parent != nil {
		v.Parent = fmt.Sprintf("%v@%d", r.Parent.Medium, r.Parent.Version)
	}
	v.RemoteCopies, v.Incomplete = copyStates(ds.cat.State(), r), settings.Incomplete.Of(r) != ""
	v.Attachments = attachmentMessages(export.Attachments(r), g.open[r.ID])
	v.Encryption, v.Exclusive = encryptionOf(r), s.Exclusive
	addClasses(v, r.Policy.Classes)
	v.Public = settings.IsPublic(r)
	v.LockedUntil, v.ScheduleLock, v.ScheduleSkipsUnchanged = manage.LockedUntil(r.Lock, ds.cat.Clock().Read()), manage.ScheduleLock(s), s.SkipUnchanged
	v.MinReplicas, v.EffectiveMinReplicas = int32(s.MinReplicas), int32(settings.MinReplicas(ds.cat.State(), &r))
	ds.addMirror(v, r)
	if r.Trash != nil {
		v.Expires = timestamppb.New(r.Trash.Expires)
	}
	if o := g.open[r.ID]; o != nil {
		describeOpen(v, o)
	}
	if r.Kind != catalog.KindVolume {
		v.SizeBytes = 0 // The size is only address space.
	}
	v.Health = string(ds.mediaJudge().Judge(factsOf(ds.cat.State(), r, g.open[r.ID], nil)).Grade)
	return v
}

// describeOpen adds the figures that only an open volume has.
func describeOpen(v *atollv1.Volume, o *mediaset.Handle) {
	ms := o.Medium().Stats()
	v.Open, v.Epoch, v.SizeBytes = true, uint64(ms.Epoch), o.Volume().Size()
	addSummary(v, o.Summary())
	v.LogBytes, v.LiveBytes, v.Segments = proto.Int64(manage.LogBytes(ms, v.Compression.GetSavedBytes())), proto.Int64(ms.Live), proto.Int32(int32(ms.Segments))
	v.CodedBytes, v.RawBytes = proto.Int64(ms.Coded), proto.Int64(ms.Raw)
	v.ReclaimableBytes, v.ShortSegments = proto.Int64(ms.Reclaimable), proto.Int32(int32(ms.Unverified))
}

// mediumURLs lists how to reach a medium.
func (ds *describer) mediumURLs(r catalog.Medium, keys bool) []string {
	if r.Kind != catalog.KindVolume {
		return nil
	}
	return ds.urls(r, r.Name, keys)
}

// mediaJudge returns the judge of the present state, which all media of a listing share.
func (ds *describer) mediaJudge() *controller.MediaJudge {
	st, j := ds.cat.State(), ds.judge.Load()
	if j == nil || j.State != st {
		j = controller.NewMediaJudge(st)
		ds.judge.Store(j)
	}
	return j
}

// factsOf returns what a medium's record says, with the copysets that its handle or else its head has. Either may be nil.
func factsOf(st *catalog.State, r catalog.Medium, open *mediaset.Handle, h *catalog.Head) controller.MediumFacts {
	m := controller.MediumFacts{ID: r.ID, Name: r.Name, Replicas: r.Policy.Replicas, Coded: r.Policy.IsCoded(), Clone: r.Parent != nil}
	m.Minimum = settings.MinReplicas(st, &r)
	if open != nil {
		m.Copysets = open.Medium().Copysets()
	} else if h != nil {
		m.Copysets = idleCopysets(*h)
	}
	m.Partial = m.Copysets == nil || m.Clone
	return m
}

// idleCopysets returns the copysets of a medium by its head, or nil if that does not have them.
func idleCopysets(h catalog.Head) []catalog.CopysetUse {
	switch {
	case h.Summary != nil:
		return h.Summary.Copysets
	case h.Epoch == 0: // The medium was never opened.
		return []catalog.CopysetUse{}
	}
	return nil
}

// addIdleHealth grades a medium again if its head has its copysets.
func (ds *describer) addIdleHealth(v *atollv1.Volume, h catalog.Head) {
	if sets := idleCopysets(h); sets != nil {
		v.Health = string(ds.mediaJudge().Judge(controller.MediumFacts{
			ID: h.Medium, Name: v.Name, Replicas: int(v.Replicas), Coded: strings.HasPrefix(v.Redundancy, "ec="), Copysets: sets,
			Partial: v.Parent != "", Clone: v.Parent != "", Minimum: int(v.EffectiveMinReplicas),
		}).Grade)
	}
}

// countAffected grades all media, without opening one or asking another server.
func (ds *describer) countAffected(ctx context.Context) (*controller.MediaCount, error) {
	var count controller.MediaCount
	judge, open := ds.mediaJudge(), ds.localState().open
	for after := ""; ; {
		page, err := ds.cat.Media(ctx, after, maxPage)
		if err != nil || len(page) == 0 {
			return &count, err
		}
		after = page[len(page)-1].Name
		page = slices.DeleteFunc(page, func(r catalog.Medium) bool { return r.State != catalog.MediumLive })
		ids := make([]atoll.MediumID, len(page))
		for i, r := range page {
			ids[i] = r.ID
		}
		heads, err := ds.cat.HeadsOf(ctx, ids)
		if err != nil {
			return nil, err
		}
		for _, r := range page {
			var head *catalog.Head
			if h, known := heads[r.ID]; known {
				head = &h
			}
			count.Add(judge.Judge(factsOf(judge.State, r, open[r.ID], head)))
		}
	}
}

// addMirror fills in a medium's mirror and the version that its readers get.
func (ds *describer) addMirror(v *atollv1.Volume, rec catalog.Medium) {
	v.Mirror = settings.Mirror.Of(rec)
	if v.Mirror != "" {
		m := ds.cat.State().Mirrors[v.Mirror]
		v.MirrorVersion = m.VersionOf(m.Current(), rec.ID)
	}
}

// remoteUsageWait bounds how long a listing waits for the primaries of its media.
const remoteUsageWait = 2 * time.Second

// addRemoteUsage fills in, for a page of media, what only their primaries know. list asks one
// of them for the same page. The figures of a server that does not answer stay absent.
func (ds *describer) addRemoteUsage(ctx context.Context, media []*atollv1.Volume, list func(context.Context, *api.Client) ([]*atollv1.Volume, error)) {
	remote := map[string]*atollv1.Volume{}
	primaries := map[string]bool{}
	for _, v := range media {
		if v.ServedBy != "" && !v.Open {
			remote[v.Id], primaries[v.ServedBy] = v, true
		}
	}
	if len(remote) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, remoteUsageWait)
	defer cancel()
	var mu sync.Mutex
	err := ds.router.Others(ctx, func(p catalog.Process, c *api.Client) error {
		if !primaries[p.ID.String()] {
			return nil
		}
		page, err := list(api.Forwarding(ctx), c)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		for _, from := range slices.DeleteFunc(page, func(v *atollv1.Volume) bool { return !v.Open || remote[v.Id].GetServedBy() != p.ID.String() }) {
			copyUsage(remote[from.Id], from)
		}
		return nil
	})
	if err != nil {
		ds.log.Debug("usage of some media not known", "err", err)
	}
}

// copyUsage copies what describeOpen and the count of connections gave at the primary.
func copyUsage(v, from *atollv1.Volume) {
	v.Open, v.Epoch, v.SizeBytes = true, from.Epoch, from.SizeBytes
	v.Connections = max(v.Connections, from.Connections) // Clients of this gateway are connected there, too.
	v.MappedBytes, v.LogBytes, v.LiveBytes, v.Segments = from.MappedBytes, from.LogBytes, from.LiveBytes, from.Segments
	v.CodedBytes, v.RawBytes, v.ReclaimableBytes, v.ShortSegments = from.CodedBytes, from.RawBytes, from.ReclaimableBytes, from.ShortSegments
	v.Release, v.Versions, v.Last = from.Release, from.Versions, from.Last
	v.Health = cmp.Or(from.Health, v.Health)
}

func addSummary(v *atollv1.Volume, s catalog.Summary) {
	v.MappedBytes, v.Versions = proto.Int64(s.Mapped), proto.Int32(int32(s.Versions))
	v.Last, v.Release = proto.Uint64(s.Last), proto.Uint64(s.Release)
	addClassSummary(v, s.Classes)
	v.Compression = compressionMessage(v.Compress, s.Compression)
}

// addHead fills in a medium's primary or, if it is idle, the figures that its head has.
func (ds *describer) addHead(v *atollv1.Volume, h catalog.Head) {
	v.ServedBy, v.Server = servedBy(ds.cat, h)
	if !v.Open {
		ds.addIdleHealth(v, h)
	}
	switch {
	case v.Open:
	case h.Summary != nil:
		addSummary(v, *h.Summary)
	case h.Epoch == 0: // The medium was never opened.
		addSummary(v, catalog.Summary{})
		if v.Parent != "" {
			v.MappedBytes = nil // A clone starts with its parent's data.
		}
	}
}

// addEntryUsage fills in the usage of the media in a page of a directory. out describes list.
func (ds *describer) addEntryUsage(ctx context.Context, g localState, page *atollv1.ListDirectoryRequest, list []catalog.Entry, out []*atollv1.Entry) error {
	var media []*atollv1.Volume
	var entries []*atollv1.Entry
	for i, e := range list {
		if e.Medium != nil {
			media, entries = append(media, ds.describeAt(g, *e.Medium)), append(entries, out[i])
		}
	}
	if err := ds.addHeads(ctx, media); err != nil {
		return err
	}
	ds.addRemoteUsage(ctx, media, func(ctx context.Context, c *api.Client) (remote []*atollv1.Volume, err error) {
		r, err := c.Names.ListDirectory(ctx, page)
		if err != nil {
			return nil, err
		}
		for _, e := range r.Entries {
			v := &atollv1.Volume{Id: e.Id, Open: true, MappedBytes: e.MappedBytes, Versions: e.Versions, Health: e.Health}
			if e.InUse {
				v.Connections = 1
			}
			remote = append(remote, v)
		}
		return remote, nil
	})
	for i, v := range media {
		e := entries[i]
		e.MappedBytes, e.Versions, e.Server, e.InUse = v.MappedBytes, v.Versions, v.Server, v.Connections > 0
		e.Health = v.Health
	}
	return nil
}
