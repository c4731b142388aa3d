package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// These bound the marks of one copy, whose metadata must have space for them. Temporary marks displace no others.
const (
	maxMarks          = 200
	maxTemporaryMarks = 1000
)

// Mark describes a marked version: one that is named, protected, released or locked. Each copy lists the marks of
// its time, so a version is not copied again when they change.
type Mark struct {
	Version   string `json:"version"` // Version is as the store names it.
	Name      string `json:"name,omitempty"`
	Protected bool   `json:"protected,omitempty"`
	Release   bool   `json:"release,omitempty"`

	LockedUntil time.Time `json:"lockedUntil,omitzero"`
	// Temporary says that the mark keeps the version's copy only until LockedUntil. A schedule may lock every version,
	// and a yearly copy must not keep all that were locked on its day.
	Temporary bool `json:"temporary,omitempty"`
}

func markOf(v medium.Version, release uint64, now time.Time) Mark {
	m := Mark{
		Version: versionName(v), Name: v.Name, Protected: v.Flags&medium.FlagProtected != 0, Release: v.Number == release,
		LockedUntil: lockedUntil(v, now),
	}
	automatic := v.Props[medium.PropMadeBy] != "" || v.Props[propCopy] != "" // A restore brings back a schedule's versions too.
	m.Temporary = automatic && !m.LockedUntil.IsZero() && !m.chosen()
	return m
}

// chosen reports whether the version is named, protected or released.
func (m Mark) chosen() bool { return m.Name != "" || m.Protected || m.Release }

// guarded reports whether the version is protected or locked.
func (m Mark) guarded() bool { return m.Protected || !m.LockedUntil.IsZero() }

// markedVersions returns the marked ones of versions up to a number, the oldest first, and how many it has dropped.
// Beyond maxMarks those are the oldest that are only named, then the oldest protected ones. Beyond maxTemporaryMarks,
// they are those whose locks end first.
func markedVersions(versions []medium.Version, release, upTo uint64, now time.Time) (marked []medium.Version, dropped int) {
	var temporary []medium.Version
	for _, v := range versions {
		switch m := markOf(v, release, now); {
		case v.Hidden() || v.Number > upTo:
		case m.Temporary:
			temporary = append(temporary, v)
		case m.chosen() || m.guarded():
			marked = append(marked, v)
		}
	}
	all := len(marked) + len(temporary)
	for _, protected := range []bool{false, true} {
		excess := len(marked) - maxMarks
		marked = filter(marked, func(v medium.Version) bool {
			m := markOf(v, release, now)
			drop := excess > 0 && !m.Release && m.guarded() == protected
			if drop {
				excess--
			}
			return !drop
		})
	}
	slices.SortStableFunc(temporary, func(a, b medium.Version) int { return a.Lock().Until.Compare(b.Lock().Until) })
	marked = append(marked, temporary[max(len(temporary)-maxTemporaryMarks, 0):]...)
	slices.SortFunc(marked, func(a, b medium.Version) int { return cmp.Compare(a.Number, b.Number) })
	return marked, all - len(marked)
}

// copyMarked returns the marks for the copy of src. A rule first copies the marked versions that the
// store lacks, the oldest first, so that each sends only its changes.
func (r *Runner) copyMarked(ctx context.Context, store *Store, j *job, rec catalog.Medium, src *source) (marks []Mark, err error) {
	release, byRule := src.pages.Release(), j.Scheduled && j.Rule != ""
	now := r.cat.Clock().Now()
	marked, dropped := markedVersions(src.pages.Versions(), release, j.Version, now)
	if dropped > 0 && byRule {
		r.warn(ctx, j, fmt.Sprintf("%d old versions are not copied; the limits are %d named or protected ones, and %d that a schedule has locked",
			dropped, maxMarks, maxTemporaryMarks))
	}
	if !byRule {
		marked = filter(marked, func(v medium.Version) bool { return !markOf(v, release, now).Temporary })
	}
	stored := map[string]bool{versionName(src.pages.Version()): true}
	if slices.ContainsFunc(marked, func(v medium.Version) bool { return v.Number != j.Version }) {
		copies, err := store.List(ctx, sourceName(r.cat.State().Cluster.ID, rec.ID))
		if err != nil {
			return nil, err
		}
		for _, c := range copies {
			stored[c.Version] = stored[c.Version] || !c.Damaged
		}
	}
	for _, v := range marked {
		mark := markOf(v, release, now)
		if stored[mark.Version] {
			marks = append(marks, mark)
			continue
		}
		if !byRule {
			continue
		}
		// With the temporary marks in each other's copies, a listing would grow with the square of their number.
		with := append(filter(marks, func(m Mark) bool { return !m.Temporary }), mark)
		switch err := r.sendMarked(ctx, store, j, rec, v.Number, src.origin, with); {
		case err == nil:
			marks = append(marks, mark)
		case ctx.Err() != nil || errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrNoSpace):
			return nil, err
		case !errors.As(err, new(finalError)): // An old version that cannot be read must not stop the backups.
			r.warn(ctx, j, fmt.Sprintf("version %d is not copied; the next run retries: %v", v.Number, err))
		}
	}
	return marks, nil
}

func (r *Runner) sendMarked(ctx context.Context, store *Store, j *job, rec catalog.Medium, number uint64, origin string, marks []Mark) error {
	src, err := openSource(ctx, r.opts.Media, rec, number)
	if err != nil {
		return err
	}
	defer src.close()
	if src.pages.HasParent() {
		src.origin = origin
	}
	// Like a copy by command, it belongs to the series but to no group.
	_, err = r.send(ctx, store, j, rec, src, func(m *Metadata) {
		m.ForMark, m.Rule, m.Member.Series, m.Marks = true, j.Rule, j.Group.Series, marks
	})
	return err
}

// warn records an event, because nobody sees the notes of a rule's job that succeeds.
func (r *Runner) warn(ctx context.Context, j *job, text string) {
	r.opts.Note(ctx, catalog.Event{Kind: "remote", Level: "warn", Object: j.Name, Text: Describe(j.RemoteJob) + ": " + text})
}

// expiredWithMarks corrects the copies that a rule's periods let expire. Those that the remaining copies
// list stay. Those that the rule has made for marks go once none does, unless the copy that will is still to come.
func (h history) expiredWithMarks(expired []Copy, rule string) []Copy {
	going, listed := map[string]bool{}, map[string]bool{}
	for _, c := range expired {
		going[c.ID] = true
	}
	var newest Copy
	own := filter(h.copies, func(c Copy) bool { return !c.Meta.ForMark })
	for _, c := range own {
		if c.Meta.Scheduled {
			newest = c
		}
	}
	for _, c := range own {
		for _, m := range c.Meta.Marks {
			ended := m.Temporary && m.LockedUntil.Before(newest.Time) && !newest.misdated
			listed[m.Version] = listed[m.Version] || !going[c.ID] && !ended
		}
	}
	return filter(h.copies, func(c Copy) bool {
		followed := c.Meta.ForMark && c.Meta.Rule == rule && c.ID < newest.ID
		return (going[c.ID] || followed) && !listed[c.Version]
	})
}

// NeedsMarks reports whether the copy lists more than a restore of its own version brings back.
func (c Copy) NeedsMarks() bool {
	return slices.ContainsFunc(c.Meta.Marks, func(m Mark) bool { return m.Version != c.Version || m.Protected || m.Release })
}

// copiesToRestore returns the copies that a job restores before last.
func copiesToRestore(copies []Copy, last Copy, j catalog.RemoteJob) []Copy {
	return filter(earlierCopies(copies, last), func(c Copy) bool {
		if !j.Versions {
			return false
		}
		return !j.MarkedOnly || slices.ContainsFunc(last.Meta.Marks, func(m Mark) bool { return m.Version == c.Version })
	})
}

// restoreMarks gives their marks and memos to the versions that were restored from copies. It comes last,
// so that no protected version keeps an incomplete medium from being removed. It may be repeated.
func (v *versionRestore) restoreMarks(ctx context.Context, copies []Copy, marks []Mark) error {
	if len(marks) == 0 {
		return nil
	}
	byVersion := map[string]Copy{}
	for _, c := range copies {
		byVersion[c.Version] = c
	}
	for _, m := range marks {
		if byVersion[m.Version].ID == "" && (!m.Temporary || m.LockedUntil.After(v.cat.Clock().Now())) {
			v.job.note("left out the version %.80q: its copy is no longer in the store", cmp.Or(m.Name, m.Version))
		}
	}
	o, err := v.opts.Media.Acquire(ctx, v.rec)
	if err != nil {
		return err
	}
	defer o.Release()
	if err := o.Volume().Settled(ctx); err != nil {
		return err
	}
	return o.Medium().Edit(ctx, func(st *medium.State) error {
		for _, m := range marks {
			c := byVersion[m.Version]
			i := slices.IndexFunc(st.Versions, func(x medium.Version) bool { return c.ID != "" && x.Props[propCopy] == c.ID && !x.Hidden() })
			if i >= 0 {
				m.apply(st, &st.Versions[i], c.Meta.Memo)
			}
		}
		return nil
	})
}

// apply marks the version x of st. Another version that had the name earlier loses it.
func (m Mark) apply(st *medium.State, x *medium.Version, memo string) {
	if m.Name == "" || catalog.ValidateVersionName(m.Name) == nil {
		for i := range st.Versions {
			if st.Versions[i].Name == m.Name {
				st.Versions[i].Name = ""
			}
		}
		x.Name = m.Name
	}
	if memo != "" && len(memo) <= medium.MaxMemo {
		x.Memo = memo
	}
	if m.Protected {
		x.Flags |= medium.FlagProtected
	}
	if m.Release {
		st.Release = x.Number
	}
}
