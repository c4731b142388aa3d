package offsite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// PropMadeFor is the property of a version that was made only to be copied. It names the remote.
// The next good copy there deletes the version.
const PropMadeFor = medium.PropForRemote

// checkpointWait is how long one attempt to copy waits for a version's checkpoint, which may need a node that is down. The
// attempt must fail, because the rule's next run waits for it.
const checkpointWait = 30 * time.Second

// copy sends a version to the store, records it as good, and applies retention.
func (r *Runner) copy(ctx context.Context, store *Store, j *job) error {
	rec, err := r.liveMedium(ctx, j)
	if err != nil {
		return err
	}
	src, err := openSource(ctx, r.opts.Media, rec, j.Version)
	if err != nil {
		return err
	}
	defer src.close()
	source := sourceName(r.cat.State().Cluster.ID, rec.ID)
	var marks []Mark
	var result remote.CopyResult
	stopLocking := r.lockUploads(ctx, store, j)
	if err = r.noteKnownDamage(ctx, store, j, source); err == nil {
		err = r.copyOrigins(ctx, store, j, src)
	}
	if err == nil {
		marks, err = r.copyMarked(ctx, store, j, rec, src)
	}
	if err == nil {
		result, err = r.send(ctx, store, j, rec, src, func(m *Metadata) {
			m.Scheduled, m.Rule, m.Member, m.Marks = j.Scheduled, j.Rule, j.Group, marks
		})
	}
	stopLocking() // A prune rewrites the packs of other rules' copies too.
	if errors.Is(err, atoll.ErrNoSpace) {
		return r.afterFull(ctx, store, j, err)
	}
	if err != nil {
		return err
	}
	j.CopyID, j.Bytes = result.ID, result.Sent
	r.explain(j, result)
	stored := describe(result.Copy)
	state, err := r.cat.UpdateRemoteCopy(ctx, rec, j.Remote, func(c *catalog.RemoteCopy) {
		c.Error = ""
		if !stored.precedes(c.Last) {
			c.Last = stored.good()
		}
		if c.Wanted == j.Version {
			c.Wanted = 0
		}
	})
	if err == nil {
		err = r.wantLocks(ctx, j)
	}
	if err != nil {
		return err
	}
	superseded := slices.ContainsFunc(src.pages.Versions(), func(v medium.Version) bool { return v.Number < j.Version && v.Props[PropMadeFor] == j.Remote })
	src.close()     // The source's pin would hold the base's space.
	if superseded { // Otherwise the medium need not be opened.
		r.deleteSuperseded(ctx, rec, j)
	}
	if j.Scheduled && !awaitsGroup(r.cat.State(), j.RemoteJob) {
		pass := retentionPass{Runner: r, store: store, job: j, mayRead: true}
		if err := pass.run(ctx); err != nil { // The new copy is good nevertheless.
			j.note("%v", err)
		}
	}
	if state.Damage.Copies > 0 || result.Repaired > 0 {
		r.recordDamage(ctx, store, source)
	}
	return nil
}

// send stores one version. complete adds to the metadata why it is copied.
func (r *Runner) send(ctx context.Context, store *Store, j *job, rec catalog.Medium, src *source, complete func(*Metadata)) (_ remote.CopyResult, err error) {
	st, version := r.cat.State(), src.pages.Version()
	meta, location := metadataOf(rec, version, src.pages.Layout()), locationOf(st, rec)
	meta.BucketRules, meta.Revision = location.BucketRules, location.Revision
	meta.LockedUntil = lockedUntil(version, r.cat.Clock().Now())
	complete(&meta)
	opts := remote.CopyOptions{Progress: j.progress}
	opts.Medium, opts.Version, opts.Time = sourceName(st.Cluster.ID, rec.ID), versionName(version), version.Time
	if meta.DirOwners, err = dirOwners(ctx, r.cat, rec.Name, map[string]string{}); err != nil {
		return remote.CopyResult{}, err
	}
	opts.Origin, opts.Hidden = src.origin, src.hidden
	clone, err := store.IsClone(ctx, opts.Medium)
	if err != nil {
		return remote.CopyResult{}, err
	}
	if clone || src.hidden {
		meta.Format = familyFormat
	}
	if src.cloned, err = src.pages.Cloned(ctx, r.cat); err != nil {
		return remote.CopyResult{}, err
	}
	for _, v := range slices.Concat(src.pages.Versions(), src.cloned) {
		opts.Bases = append(opts.Bases, versionName(v))
		if v.Number > version.Number {
			meta.Newest = max(meta.Newest, v.Number)
		}
	}
	opts.Metadata, err = json.Marshal(meta)
	if len(opts.Metadata) > remote.MaxMetadata && meta.BucketRules != "" {
		meta.BucketRules = rulesTooLarge
		opts.Metadata, err = json.Marshal(meta)
	}
	if err != nil {
		return remote.CopyResult{}, err
	}
	return store.Copy(qos.WithPacer(ctx, r.opts.Background), src, opts)
}

// liveMedium returns the record of a job's medium.
func (r *Runner) liveMedium(ctx context.Context, j *job) (catalog.Medium, error) {
	rec, err := r.cat.Medium(ctx, j.Medium)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && rec.State != catalog.MediumLive {
		return rec, finalError{fmt.Errorf("%q was removed: %w", j.Name, atoll.ErrNotExist)}
	}
	return rec, err
}

// explain notes what a user may not expect of a copy.
func (r *Runner) explain(j *job, result remote.CopyResult) {
	before := r.copyState(j).Last
	if result.Base == "" && result.Read > 0 && before.Version != 0 {
		j.note("copied in full: no version is left both here and in the store to compare with")
	}
	if result.Resumed > 0 {
		j.note("resumed after %s", atoll.HumanSize(result.Resumed))
	}
	if result.Repaired > 0 {
		j.note("sent %s again that the store had lost or archived", atoll.HumanSize(result.Repaired))
	}
}

// recordFailure shows a failed copy in the medium's record.
func (r *Runner) recordFailure(ctx context.Context, j *job, failure error, retry bool) error {
	rec, err := r.cat.Medium(ctx, j.Medium)
	if err != nil {
		return err
	}
	_, err = r.cat.UpdateRemoteCopy(ctx, rec, j.Remote, func(c *catalog.RemoteCopy) {
		if !errors.Is(failure, context.Canceled) {
			c.Error, c.Lasting = failure.Error(), errors.Is(failure, atoll.ErrNoSpace)
		}
		if !retry && c.Wanted == j.Version {
			c.Wanted = 0
		}
	})
	if j.Rule != "" && !retry { // Otherwise each failed copy would leave a version behind.
		r.deleteSuperseded(ctx, rec, j)
	}
	return err
}

// deleteSuperseded deletes the older versions that were made only for this remote. One that a
// user has named, protected or released stays.
func (r *Runner) deleteSuperseded(ctx context.Context, rec catalog.Medium, j *job) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	list, err := r.opts.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: rec.Name})
	needed := r.cat.State().VersionsForRemotes(rec.ID)
	for _, v := range list.GetVersions() {
		ours := v.MediumId == rec.ID.String() && v.Properties[PropMadeFor] == j.Remote && v.Name == "" && !v.Protected && !v.Release
		if ours && v.Number < j.Version && !needed[v.Number] && err == nil {
			_, err = r.opts.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: fmt.Sprintf("%s@%d", rec.Name, v.Number)})
		}
	}
	if err != nil {
		r.opts.Log.Warn("version of an earlier copy not deleted; the next copy retries", "name", rec.Name, "err", err)
	}
}

// source is a version as the store reads it.
type source struct {
	media *mediaset.Set
	id    atoll.MediumID
	pages *ingest.PageReader
	// against compares the version with the bases that the store has asked for.
	against map[string]*ingest.PageReader

	cloned []medium.Version // cloned has the versions that clones keep, which can be bases even if they were deleted.
	origin string           // origin and hidden are as in remote.Description.
	hidden bool
}

func openSource(ctx context.Context, media *mediaset.Set, rec catalog.Medium, version uint64) (*source, error) {
	waiting, cancel := context.WithTimeout(ctx, checkpointWait)
	defer cancel()
	if err := media.AwaitVersions(waiting, rec.ID); err != nil {
		return nil, err
	}
	pages, err := ingest.ReadPages(ctx, media, rec.ID, medium.VersionSpec{Number: version}, 0)
	if errors.Is(err, atoll.ErrNotExist) {
		err = finalError{fmt.Errorf("version %d of %s was deleted before it was copied: %w", version, naming.Called(rec), atoll.ErrNotExist)}
	}
	if err != nil {
		return nil, err
	}
	return newSource(media, pages), nil
}

func newSource(media *mediaset.Set, pages *ingest.PageReader) *source {
	return &source{media: media, id: pages.Info().ID, pages: pages, against: map[string]*ingest.PageReader{"": pages}}
}

// Size implements remote.Source.
func (s *source) Size() int64 { return s.pages.Layout().Size }

// ReadAt implements remote.Source. It yields to clients.
func (s *source) ReadAt(ctx context.Context, p []byte, off int64) error {
	if err := qos.Pace(ctx, len(p)); err != nil {
		return err
	}
	return s.pages.ReadAt(ctx, p, off)
}

// Changes implements remote.Source.
func (s *source) Changes(ctx context.Context, since string, fn func(off, n int64, zero bool) bool) error {
	if since == remote.SinceOrigin {
		return s.pages.ChangesSinceParent(ctx, fn)
	}
	if s.against[since] != nil {
		return s.against[since].Changes(ctx, 0, fn)
	}
	err := s.compare(ctx, since, fn)
	if errors.Is(err, atoll.ErrNotExist) { // The next attempt has other bases.
		number, _, _ := strings.Cut(since, "/")
		return fmt.Errorf("version %s was deleted while it was compared: %w", number, atoll.ErrConflict)
	}
	return err
}

// compare is Changes for a base that is not pinned yet.
func (s *source) compare(ctx context.Context, since string, fn func(off, n int64, zero bool) bool) error {
	bases := slices.Concat(s.cloned, s.pages.Versions())
	i := slices.IndexFunc(bases, func(v medium.Version) bool { return versionName(v) == since })
	if i < 0 {
		return atoll.ErrNotExist
	}
	if s.hidden || i < len(s.cloned) {
		return s.pages.ChangesSince(ctx, bases[i].Number, fn)
	}
	pages, err := ingest.ReadPages(ctx, s.media, s.id, medium.VersionSpec{Number: s.pages.Version().Number}, bases[i].Number)
	if err != nil {
		return err
	}
	s.against[since] = pages
	return pages.Changes(ctx, 0, fn)
}

// close removes the pins. It may be called again.
func (s *source) close() {
	for _, pages := range s.against {
		_ = pages.Close() // A leftover pin ends with the session.
	}
	clear(s.against)
}
