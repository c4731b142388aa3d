package controller

import (
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// MediumFacts are what is known of a medium without opening it.
type MediumFacts struct {
	ID       atoll.MediumID
	Name     string
	Replicas int
	Minimum  int // Its writes wait rather than go to fewer replicas.
	Coded    bool
	Clone    bool // It may share data that has another redundancy.
	Copysets []catalog.CopysetUse
	Partial  bool // It may have data on other copysets too.
}

// Verdict is how well one medium is.
type Verdict struct {
	Grade   Grade // It is empty if the medium may be among those that a server counts as failed.
	Short   bool  // Some of its data lacks replicas.
	Guessed bool  // Short is set only because its data may be on the nodes that are missing.
}

// MediaCount sums up verdicts.
type MediaCount struct{ Total, Short, Guessed, Critical int }

// Add counts one medium.
func (c *MediaCount) Add(v Verdict) {
	c.Total++
	if v.Short {
		c.Short++
	}
	if v.Guessed {
		c.Guessed++
	}
	if v.Grade == Critical {
		c.Critical++
	}
}

// MediaJudge grades media, open or idle, by one state of the cluster.
type MediaJudge struct {
	State  *catalog.State
	usable int // Writes can get this many replicas.
	sizes  map[int]setCount
	failed map[string]bool // Servers report that the media with these names cannot be used.
	more   bool            // Some server has more such media than it names.

	damaged map[atoll.MediumID]bool // Nodes report missing or damaged replicas of these media.
}

// setCount counts the copysets of one size, those that lack a member, those that lack all, and those with a member
// that has more damaged replicas than it names.
type setCount struct{ all, short, unreadable, unnamed int }

// NewMediaJudge returns a judge that is safe for concurrent use.
func NewMediaJudge(st *catalog.State) *MediaJudge {
	j := &MediaJudge{State: st, usable: st.WritableReplicas(), sizes: map[int]setCount{}, failed: map[string]bool{}, damaged: damagedMedia(st)}
	for _, set := range st.Copysets {
		count := j.sizes[len(set.Nodes)]
		count.all++
		if soundMembers(st, set) < len(set.Nodes) {
			count.short++
		}
		if readableMembers(st, set) == 0 {
			count.unreadable++
		}
		if hasUnnamedDamage(st, set) {
			count.unnamed++
		}
		j.sizes[len(set.Nodes)] = count
	}
	for _, process := range st.Processes {
		for _, p := range process.Problems {
			if isMediumDown(p) {
				j.failed[p.Object], j.more = true, j.more || countsMediaDown(p)
			}
		}
	}
	return j
}

func isMediumDown(p catalog.Problem) bool {
	return hasCode("medium-failed", "medium-stalled", "below-min-replicas", "key-missing")(p)
}

// countsMediaDown reports whether a problem counts failed media instead of naming one.
func countsMediaDown(p catalog.Problem) bool { return isMediumDown(p) && !p.Private }

// countParts counts the copysets that may hold the data of a use. They are several if the set was split since.
func (j *MediaJudge) countParts(use catalog.CopysetUse, wanted int) (count setCount) {
	for _, set := range j.State.PartsOf(use.ID, use.Splits) {
		count.all++
		if use.Data > 0 {
			wanted = len(set.Nodes)
		}
		if soundMembers(j.State, set) < wanted {
			count.short++
		}
		if readableMembers(j.State, set) < max(1, use.Data) {
			count.unreadable++
		}
		if hasUnnamedDamage(j.State, set) {
			count.unnamed++
		}
	}
	return count
}

// Judge grades a medium.
func (j *MediaJudge) Judge(m MediumFacts) Verdict {
	has := func(code catalog.DefectCode) bool {
		_, is := j.State.Defects[catalog.DefectKey{Medium: m.ID, Code: code}]
		return is
	}
	v := Verdict{Grade: Healthy, Short: has(catalog.DefectIncomplete)}
	unusable := j.failed[m.Name] || j.usable < m.Minimum || has(catalog.DefectDamaged) || has(catalog.DefectInDoubt) || has(catalog.DefectLost)
	v.Short = v.Short || j.damaged[m.ID]
	maybeShort := false
	for _, use := range m.Copysets {
		parts := j.countParts(use, m.Replicas)
		v.Short = v.Short || parts.all > 0 && parts.short == parts.all
		unusable = unusable || parts.all > 0 && parts.unreadable == parts.all
		maybeShort = maybeShort || parts.short > 0 || parts.unnamed > 0
	}
	if m.Partial {
		own := j.sizes[m.Replicas]
		v.Short = v.Short || own.all > 0 && own.short == own.all
		unusable = unusable || own.all > 0 && own.unreadable == own.all
		for size, count := range j.sizes {
			mayUse := size == m.Replicas || m.Coded || m.Clone
			maybeShort = maybeShort || count.short+count.unnamed > 0 && mayUse
		}
	}
	if maybeShort && !v.Short {
		v.Short, v.Guessed = true, true
	}
	if unusable {
		v.Grade = Critical
	} else if v.Short || has(catalog.DefectInconsistent) || has(catalog.DefectWeakParent) {
		v.Grade = Degraded
	} else if j.more {
		v.Grade = ""
	}
	return v
}
