package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// undoLimit bounds the time that a failed command takes to roll back.
const undoLimit = 2 * time.Minute

// CreateMirror implements MirrorService.
func (g *Manager) CreateMirror(ctx context.Context, r *atollv1.CreateMirrorRequest) (*atollv1.Mirror, error) {
	m := catalog.Mirror{Name: r.Name, Interval: DefaultInterval, Role: catalog.MirrorFollower, Since: time.Now().UTC()}
	if r.Interval != nil {
		m.Interval = r.Interval.AsDuration()
	}
	if err := checkNew(m, r.Media); err != nil {
		return nil, err
	}
	names, err := g.freeNames(ctx, r)
	if err != nil {
		return nil, err
	}
	policy, err := g.opts.Policies.Redundancy(r.Redundancy, 0)
	if err != nil {
		return nil, err
	}
	p, err := g.connectByName(ctx, r.Remote)
	if err != nil {
		return nil, err
	}
	defer p.close()
	shared, err := ask(ctx, p, mirrorClient.ShareMirror, &atollv1.ShareMirrorRequest{
		Name: m.Name, Peer: g.cat.State().Cluster.ID.String(), Media: r.Media, Interval: durationpb.New(m.Interval),
	})
	if err != nil {
		return nil, err
	}
	m.ID, m.Peer = shared.Id, p.remote.Identity
	m.Unencrypted = new(r.Unencrypted)
	if !r.Unencrypted {
		err = g.refusePlaintext(r, shared.Media)
	}
	if err == nil {
		m, err = g.createFollower(ctx, m, names, policy, shared.Media)
	}
	if err != nil {
		undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoLimit)
		defer cancel()
		if _, gone := g.find(undo, m.Name, m.ID); errors.Is(gone, atoll.ErrNotExist) { // Otherwise another command has created the mirror.
			p.forget(undo, m)
		}
		return nil, err
	}
	return g.describe(ctx, m)
}

// refusePlaintext refuses media that the source encrypts, if this cluster would not.
func (g *Manager) refusePlaintext(r *atollv1.CreateMirrorRequest, media []*atollv1.MirrorMedium) error {
	i := slices.IndexFunc(media, (*atollv1.MirrorMedium).GetEncrypted)
	if i < 0 || i >= len(r.Media) || g.media.MediumOptions().Encrypts() {
		return nil
	}
	return api.WithHint(fmt.Errorf("%q is encrypted in remote %q, and this cluster has no key: %w", r.Media[i], r.Remote, atoll.ErrInvalid),
		"start this cluster's servers with --key-file, or pass --unencrypted to store the mirror as plaintext")
}

// checkNew validates the name, interval and media of a new mirror. Both clusters call it.
func checkNew(m catalog.Mirror, media []string) error {
	if len(media) == 0 || len(media) > catalog.MaxMirrorMedia {
		return fmt.Errorf("mirror of %d media: want 1 to %d: %w", len(media), catalog.MaxMirrorMedia, atoll.ErrInvalid)
	}
	for i, name := range media {
		if err := catalog.ValidateName(name); err != nil {
			return err
		}
		if slices.Contains(media[:i], name) {
			return fmt.Errorf("medium %q is named twice: %w", name, atoll.ErrInvalid)
		}
	}
	return errors.Join(catalog.ValidateMirrorName(m.Name), checkInterval(m.Interval))
}

// freeNames returns the names of a new mirror's media here, and refuses any name that is taken.
func (g *Manager) freeNames(ctx context.Context, r *atollv1.CreateMirrorRequest) ([]string, error) {
	if _, err := g.cat.Mirror(ctx, r.Name); err == nil {
		return nil, naming.Taken("create mirror", r.Name, atoll.ErrExist)
	}
	names := slices.Clone(r.Media)
	for i := range names {
		if dir := strings.Trim(r.Directory, "/"); dir != "" {
			names[i] = dir + "/" + names[i]
		}
		if err := catalog.ValidateName(names[i]); err != nil {
			return nil, err
		}
		if _, err := g.cat.Entry(ctx, names[i]); err == nil {
			return nil, api.WithHint(fmt.Errorf("mirror %q: that name is taken in this cluster: %w", names[i], atoll.ErrExist), "put the new media into a directory with --into")
		}
	}
	return names, nil
}

// connectByName connects to a remote, and checks that it is still the cluster that was added.
func (g *Manager) connectByName(ctx context.Context, name string) (*peer, error) {
	r, err := g.cat.Remote(ctx, name)
	if err != nil {
		return nil, api.WithHint(err, `"atoll remote ls" lists the remotes`)
	}
	if r.Kind != catalog.RemoteCluster {
		return nil, fmt.Errorf("remote %q is a store; a mirror needs another cluster: %w", name, atoll.ErrInvalid)
	}
	p, err := g.dialer.connect(r)
	if err != nil {
		return nil, err
	}
	id, err := p.identity(ctx)
	if err == nil && id != r.Identity {
		err = api.WithHint(p.named(fmt.Errorf("another cluster answers at its address: %w", atoll.ErrIdentity)), "remove the remote and add it again")
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// createFollower creates the media of a mirror and then records it. A crash in between leaves empty media.
func (g *Manager) createFollower(ctx context.Context, m catalog.Mirror, names []string, policy catalog.Policy, media []*atollv1.MirrorMedium) (catalog.Mirror, error) {
	if len(media) != len(names) || !validID(m.ID) {
		return m, fmt.Errorf("the other cluster describes %d of %d media of mirror %.40q: %w", len(media), len(names), m.ID, atoll.ErrInvalid)
	}
	recs := make([]catalog.Medium, len(names))
	for i, x := range media {
		l := layoutOf(x.Layout)
		if err := errors.Join(ingest.CheckLayout(g.cat, l), catalog.CheckUserName(x.Owner), g.buckets.checkOwner(ctx, names[i], x.Owner, x.OwnerAccount)); err != nil {
			return m, fmt.Errorf("mirror %q: %w", names[i], err)
		}
		recs[i] = catalog.Medium{ID: g.cat.NextMediumID(), Name: names[i], Kind: l.Kind, Size: l.Size, Owner: x.Owner}
		shared := settings.Portable{Cache: x.Cache, Description: x.Description, Properties: x.Properties}
		if x.Settings != "" && json.Unmarshal([]byte(x.Settings), &shared) != nil {
			return m, fmt.Errorf("mirror %q: its settings cannot be read: %w", names[i], atoll.ErrInvalid)
		}
		asked := shared.ForMirror().Settings()
		asked.Keyspace, asked.Redundancy = l.Keyspace, policy
		asked.Fit(names[i], g.cat.State())
		if err := settings.Create(&recs[i], asked, shared.Properties); err != nil {
			return m, fmt.Errorf("mirror %q: %w", names[i], err)
		}
		settings.Mirror.Set(&recs[i], m.Name)
		m.Media = append(m.Media, recs[i].ID)
	}
	var err error
	created := 0
	for ; created < len(recs); created++ {
		if _, err = medium.Create(ctx, g.media.MediumOptions(), recs[created]); err != nil {
			err = naming.Taken("mirror", recs[created].Name, err)
			break
		}
	}
	if err == nil {
		err = g.cat.AddMirror(ctx, m)
	}
	if err != nil {
		undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoLimit)
		defer cancel()
		for _, rec := range recs[:created] {
			_, failed := g.opts.Remover.DeleteVolume(undo, &atollv1.DeleteVolumeRequest{Name: rec.Name, Id: rec.ID.String(), Now: true})
			err = errors.Join(err, failed)
		}
	}
	return m, err
}

// validID reports whether another cluster's ID of a mirror or snapshot may be recorded.
func validID(id string) bool {
	return id != "" && len(id) <= 64 && strings.Trim(id, "0123456789abcdef-") == ""
}

func layoutOf(l *atollv1.MirrorLayout) ingest.Layout {
	return ingest.Layout{
		Kind: catalog.MediumKind(l.GetKind()), Size: l.GetSizeBytes(), Level: int(l.GetLevel()), Keyspace: settings.Keyspace(l.GetKeyspace()), ImageSize: l.GetImageSize(),
	}
}

func layoutMessage(l ingest.Layout) *atollv1.MirrorLayout {
	return &atollv1.MirrorLayout{Kind: string(l.Kind), SizeBytes: l.Size, Level: int32(l.Level), Keyspace: string(l.Keyspace), ImageSize: l.ImageSize}
}

// ShareMirror implements MirrorService. It may be repeated.
func (g *Manager) ShareMirror(ctx context.Context, r *atollv1.ShareMirrorRequest) (*atollv1.ShareMirrorResponse, error) {
	m := catalog.Mirror{Name: r.Name, ID: mediaset.NewID(), Peer: r.Peer, Interval: r.Interval.AsDuration(), Role: catalog.MirrorSource, Since: time.Now().UTC()}
	if err := checkNew(m, r.Media); err != nil {
		return nil, err
	}
	if !validID(m.Peer) || m.Peer == g.cat.State().Cluster.ID.String() {
		return nil, fmt.Errorf("share mirror %q with cluster %.40q: want the ID of another cluster: %w", m.Name, m.Peer, atoll.ErrInvalid)
	}
	out := &atollv1.ShareMirrorResponse{Id: m.ID}
	for _, name := range r.Media {
		rec, err := naming.Find(ctx, g.cat, name)
		if err == nil {
			err = mediaset.RefuseReceiving(rec)
		}
		if err != nil {
			return nil, err
		}
		s := settings.Export(rec).ForMirror()
		delete(s.Properties, settings.KeyspaceProperty) // The layout has it.
		encoded, err := json.Marshal(s)
		if err != nil {
			return nil, err
		}
		account, err := g.buckets.accountOf(ctx, rec.Owner)
		if err != nil {
			return nil, err
		}
		m.Media = append(m.Media, rec.ID)
		out.Media = append(out.Media, &atollv1.MirrorMedium{
			Layout: layoutMessage(ingest.LayoutOf(rec)), Owner: rec.Owner, Description: s.Description, Cache: s.Cache, Properties: s.Properties,
			Encrypted: s.Encrypted, Settings: string(encoded), OwnerAccount: account,
		})
	}
	if old, err := g.cat.Mirror(ctx, m.Name); err == nil && old.Peer == m.Peer && old.Role == m.Role && slices.Equal(old.Media, m.Media) {
		out.Id = old.ID
		return out, nil
	}
	if err := g.refuseShared(m, r.Media); err != nil {
		return nil, err
	}
	if err := g.cat.AddMirror(ctx, m); errors.Is(err, atoll.ErrExist) {
		return nil, api.WithHint(err, fmt.Sprintf("choose another name, or run %q in that cluster", "atoll mirror rm "+m.Name))
	} else if err != nil {
		return nil, err
	}
	if err := g.refuseShared(m, r.Media); err != nil { // A concurrent call may have shared the media.
		return nil, errors.Join(err, g.cat.RemoveMirror(ctx, m.Name))
	}
	return out, nil
}

// refuseShared refuses media that belong to another mirror.
func (g *Manager) refuseShared(m catalog.Mirror, names []string) error {
	for _, other := range g.cat.State().Mirrors {
		for i, id := range m.Media {
			if other.ID != m.ID && slices.Contains(other.Media, id) {
				return api.WithHint(fmt.Errorf("%q already belongs to mirror %q: %w", names[i], other.Name, atoll.ErrExist),
					fmt.Sprintf("a medium can be in one mirror; %q in that cluster ends the other", "atoll mirror rm "+other.Name))
			}
		}
	}
	return nil
}

// RemoveMirror implements MirrorService.
func (g *Manager) RemoveMirror(ctx context.Context, r *atollv1.RemoveMirrorRequest) (*atollv1.RemoveMirrorResponse, error) {
	m, err := g.find(ctx, r.Name, r.Id)
	if err != nil {
		return nil, err
	}
	if r.Id != "" && m.Role != catalog.MirrorSource {
		return nil, fmt.Errorf("this cluster is not the source of mirror %q: %w", m.Name, atoll.ErrConflict)
	}
	if m.Role == catalog.MirrorFollower && m.Current().ID == "" { // The media will be deleted, so the record must not be behind them.
		if err := g.tidy(ctx, m); err != nil && !errors.Is(err, errMediumGone) {
			return nil, err
		}
	}
	if err := g.remove(ctx, m); err != nil {
		return nil, err
	}
	out := &atollv1.RemoveMirrorResponse{}
	if m.Role == catalog.MirrorFollower {
		if p, err := g.dialer.peerOf(m); err == nil {
			defer p.close()
			out.PeerRemoved = p.forget(ctx, m)
		}
	}
	return out, nil
}

// forget asks the other cluster to end a mirror of which it is the source, and reports whether it has none now.
func (p *peer) forget(ctx context.Context, m catalog.Mirror) bool {
	ctx, cancel := context.WithTimeout(ctx, callLimit/2)
	defer cancel()
	_, err := ask(ctx, p, mirrorClient.RemoveMirror, &atollv1.RemoveMirrorRequest{Name: m.Name, Id: m.ID})
	return m.ID != "" && (err == nil || errors.Is(err, atoll.ErrNotExist))
}

// remove ends this cluster's side of a mirror. If it fails, the leader goes on with it.
func (g *Manager) remove(ctx context.Context, m catalog.Mirror) error {
	m, err := g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		if m.Role != catalog.MirrorRemoving {
			m.Discard = m.Role == catalog.MirrorFollower || m.Role == catalog.MirrorPromoting
			setRole(m, catalog.MirrorRemoving)
			m.Process = g.opts.Session().ID()
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, id := range m.Media {
		rec, err := g.member(ctx, m, i)
		switch {
		case errors.Is(err, errMediumGone):
			err = nil
		case err != nil:
		case m.Discard && m.Current().ID == "" && mediaset.Mirrored(rec): // The medium never had a whole version.
			_, err = g.opts.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: rec.Name, Id: rec.ID.String()})
		default:
			_, err = g.step(ctx, m, &atollv1.StepMirrorRequest{Index: int32(i)})
		}
		if remote, ok := remoteOf(g.cat.State(), m); ok && err == nil {
			err = g.cat.RemoveRemoteCopy(ctx, catalog.RemoteCopyKey{Medium: id, Remote: remote.Name})
		}
		if err != nil {
			return err
		}
	}
	if err := g.buckets.detachKeys(ctx, m); err != nil {
		return err
	}
	if _, err := g.find(ctx, m.Name, m.ID); err != nil {
		return err
	}
	return g.cat.RemoveMirror(ctx, m.Name)
}
