package offsite

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Chooser decides which copies a restore takes. It does no I/O and reads no clock.
type Chooser struct {
	Listing
	// Origins maps the names of this cluster's media to the sources that they were restored from, or to "".
	Origins map[string]string
	// Earlier has the restores that created this cluster's media, including incomplete ones, by name.
	Earlier map[string]EarlierRestore
	// NewName, unless it is empty, is the name that the result of One will get.
	NewName string
	// At, unless it is zero, leaves out later versions. Now is the present time.
	At, Now time.Time
	// AllowHoles lets One return a damaged copy whose description can be read.
	AllowHoles bool
	// Live makes All leave out the media that had been deleted.
	Live bool
}

// One returns the copy that spec stands for, with the Location at which to restore it, and notes
// for the user. A damaged copy is an error: whether an older one will do is for the user to say.
func (ch Chooser) One(spec string) (_ Copy, notes []string, err error) {
	name, _, versioned := strings.Cut(spec, "@")
	media, byName, err := ch.lookup(name)
	if byName {
		media, err = ch.inScope(name, media)
	}
	if err == nil {
		media, err = ch.atVersion(media, spec)
	}
	if err != nil {
		return Copy{}, nil, err
	}
	early := ch.until(media)
	if len(early) == 0 {
		return Copy{}, nil, ch.tooEarly(fmt.Sprintf("copy of %q", spec), media)
	}
	h, err := ch.pick(name, early)
	if err == nil {
		err = ch.checkTimes(h)
	}
	if err == nil && byName {
		err = ch.checkLabels(h, name)
	}
	if err != nil {
		return Copy{}, nil, err
	}
	c := h.copies[len(h.copies)-1]
	if intact, found := h.newestIntact(); found && (versioned || intact.Version == c.Version) {
		c = intact // The version may have been copied twice.
	}
	c.Location = c.Meta.pastLocation()
	if h.Name == name || h.Name == c.Meta.Name || h.hasSource(name) {
		c.Location = h.Location
	}
	if !versioned {
		c, notes = ch.preferResumable(h, cmp.Or(ch.NewName, c.Location.Name), c)
	}
	if clusterOf(h.source) != ch.cluster {
		notes = append(notes, fmt.Sprintf("%s is from another cluster: %s", c.Label(), h.describe()))
	} else if byName && !h.holds(name) {
		notes = append(notes, fmt.Sprintf("%s is from %s", c.Label(), h.describe()))
	}
	if c.Damaged && c.Unreadable == nil {
		if ch.AllowHoles {
			return c, notes, nil
		}
		return c, notes, withHolesHint(c.Restorable(), ch.remote)
	}
	return c, notes, ch.withListHint(c.Restorable())
}

// ToRead is One for a reader who sees no notes. It accepts a damaged copy, whose other pages can be read.
// The name of a medium here stands only for its own copies and those that it was restored from.
func (ch Chooser) ToRead(spec string) (Copy, error) {
	ch.AllowHoles = true
	c, _, err := ch.One(spec)
	name, _, _ := strings.Cut(spec, "@")
	if origin, inUse := ch.Origins[name]; err != nil || !inUse || origin == c.Medium {
		return c, err
	}
	media, byName, err := ch.lookup(name)
	for _, h := range media {
		if own := ch.isLocal(h) && h.holds(name); byName && h.source == c.Medium && !own {
			return Copy{}, withSourceHint(fmt.Errorf("%s is a copy of %s, not of the present %q: %w", c.Label(), h.describe(), name, atoll.ErrInvalid))
		}
	}
	return c, err
}

// checkLabels refuses to take a medium by name if a damaged label may hide that another has that name.
func (ch Chooser) checkLabels(chosen history, name string) error {
	for _, h := range ch.media {
		mayHaveName := h.damaged && !chosen.holds(name) && clusterOf(h.source) == clusterOf(chosen.source)
		if mayHaveName || h.damaged && h.source == chosen.source {
			return withSourceHint(h.labelError())
		}
	}
	return nil
}

// holds reports whether a medium is live under a name.
func (l Location) holds(name string) bool { return l.Name == name && !l.Deleted }

func (ch Chooser) isLocal(h history) bool { return clusterOf(h.source) == ch.cluster }

func severalClusters(media []history) bool {
	return slices.ContainsFunc(media, func(h history) bool { return clusterOf(h.source) != clusterOf(media[0].source) })
}

// inScope decides which clusters a name refers to. If the medium of that name here is among media,
// or was restored from one, those are this cluster and its origin. Otherwise there must be no choice.
func (ch Chooser) inScope(name string, media []history) ([]history, error) {
	origin, inUse := ch.Origins[name]
	if slices.ContainsFunc(media, func(h history) bool { return ch.isLocal(h) && h.holds(name) || h.source == origin }) {
		return filter(media, func(h history) bool { return ch.isLocal(h) || clusterOf(h.source) == clusterOf(origin) }), nil
	}
	if severalClusters(media) {
		return nil, ambiguous(name, media)
	}
	// In a cluster that uses the store itself, the user may believe that the medium here has copies.
	unrelated := !ch.isLocal(media[0]) && clusterOf(media[0].source) != clusterOf(origin)
	if inUse && unrelated && slices.ContainsFunc(ch.media, ch.isLocal) {
		return nil, withSourceHint(fmt.Errorf("%q of this cluster has no copy, and %s is of another: %w", name, media[0].describe(), atoll.ErrInvalid))
	}
	return media, nil
}

// pick returns the only medium, or the only one that holds the name now or held it at ch.At.
func (ch Chooser) pick(name string, media []history) (history, error) {
	if slices.ContainsFunc(media, func(h history) bool { return ch.isLocal(h) && h.holds(name) }) {
		media = filter(media, ch.isLocal)
	}
	if len(media) == 1 {
		return media[0], nil
	}
	holders := filter(media, func(h history) bool { return h.holds(name) || ch.locationThen(h).holds(name) })
	if len(holders) != 1 || severalClusters(media) {
		return history{}, ambiguous(name, media)
	}
	return holders[0], nil
}

// until drops the copies that follow each medium's last one of ch.At or before.
func (ch Chooser) until(media []history) (kept []history) {
	if ch.At.IsZero() {
		return media
	}
	for _, h := range media {
		n := 0
		for i, c := range h.copies {
			// A copy without a readable time may be early enough if its predecessor is.
			if !c.Time.After(ch.At) && (!c.Time.IsZero() || n == i) {
				n = i + 1
			}
		}
		h.copies = h.copies[:n]
		if n > 0 {
			kept = append(kept, h)
		}
	}
	return kept
}

// locationThen returns where a medium was at ch.At, given its copies until then.
func (ch Chooser) locationThen(h history) Location {
	if last := h.copies[len(h.copies)-1]; !ch.At.IsZero() && h.Time.After(ch.At) && last.Unreadable == nil {
		return last.Meta.pastLocation()
	}
	return h.Location
}

// checkTimes refuses a history in which an older version is dated after ch.At and a newer one
// before, since either date may be wrong. A date in the future is known to be the wrong one.
func (ch Chooser) checkTimes(h history) error {
	for _, c := range h.copies {
		future := c.Time.After(ch.Now) && !ch.At.After(ch.Now)
		if !ch.At.IsZero() && c.Time.After(ch.At) && !future {
			return ch.withListHint(fmt.Errorf("a clock was wrong: %s is dated after that time, and the newer %s before it; name a version: %w",
				c.Label(), h.copies[len(h.copies)-1].Label(), atoll.ErrInvalid))
		}
	}
	return nil
}

func (ch Chooser) tooEarly(what string, media []history) error {
	dated := filter(copiesOf(media), func(c Copy) bool { return c.Time.After(ch.At) })
	oldest := slices.MinFunc(dated, func(a, b Copy) int { return a.Time.Compare(b.Time) })
	return ch.withListHint(fmt.Errorf("%s from %s or before (the oldest is %s, from %s): %w",
		what, ch.At.UTC().Format(time.RFC3339), oldest.Label(), oldest.Time.UTC().Format(time.RFC3339), atoll.ErrNotExist))
}

func (h history) newestIntact() (Copy, bool) {
	for _, c := range slices.Backward(h.copies) {
		if c.Restorable() == nil {
			return c, true
		}
	}
	return Copy{}, false
}

// Plan accounts for every medium in a store.
type Plan struct {
	// Copies are to be restored at their Locations. Those of live media come first.
	Copies []Copy
	// Running has the jobs of earlier restores that still fill some of the media.
	Running []catalog.RemoteJob
	// Missing has an error for each thing that is not restored as it should be.
	Missing []error
	// Notes name the other media that are left out, and what else a user should know.
	Notes []string
	// Clusters has the IDs of the clusters whose copies were considered.
	Clusters []string

	laterSnapshots map[string]string
	groups         map[string]groupChoice // groups says from which group each source is taken.
}

// CollisionError marks an error other than ErrExist whose cause is that two entries claim one name.
type CollisionError struct{ Err error }

// Error implements error.
func (e CollisionError) Error() string { return e.Err.Error() }

// Unwrap returns the kind of the error.
func (e CollisionError) Unwrap() error { return e.Err }

// LeaveOut records why the medium at a location is not restored from its newest copy. That is a
// failure, unless the medium was deleted and another claims its name.
func (p *Plan) LeaveOut(l Location, why error) {
	if l.Deleted && (errors.Is(why, atoll.ErrExist) || errors.As(why, new(CollisionError))) {
		p.Notes = append(p.Notes, fmt.Sprintf("passed over: %v", why))
	} else {
		p.Missing = append(p.Missing, why)
	}
}

// All plans the restore of each medium's newest intact copy, or of that in its group, under its last known name.
func (ch Chooser) All() (p Plan, err error) {
	if len(ch.media) == 0 {
		return p, fmt.Errorf("remote %q has no copies to restore: %w", ch.remote, atoll.ErrNotExist)
	}
	if len(ch.until(ch.media)) == 0 {
		return p, ch.tooEarly("copy", ch.media)
	}
	ch.chooseGroups(&p)
	byName, present, claims := map[string][]history{}, map[string]bool{}, ch.liveClaims()
	for _, whole := range ch.media {
		early := ch.until([]history{whole})
		if len(early) == 0 {
			p.Notes = append(p.Notes, fmt.Sprintf("passed over: %s has only later copies", whole.describe()))
			continue
		}
		h := early[0]
		h.Location = ch.locationThen(h)
		if ch.Live && h.Deleted && !h.damaged {
			p.Notes = append(p.Notes, fmt.Sprintf("passed over: %s", h.describe()))
			continue
		}
		if h.damaged {
			p.Missing = append(p.Missing, h.labelError())
		}
		displaced := claims.check(h)
		switch {
		case h.Name == "" || h.source == "":
			p.LeaveOut(h.Location, h.copies[0].Restorable())
		case ch.Origins[h.Name] == h.source || ch.isLocal(h) && whole.holds(h.Name):
			present[h.Name] = true
			if j := ch.Earlier[h.Name].Job; j.ID != "" && j.Active() {
				p.Running = append(p.Running, j)
			} else {
				p.Notes = append(p.Notes, fmt.Sprintf("%s is left as it is: it is here already", h.describe()))
			}
			if err := h.copies[len(h.copies)-1].Restorable(); err != nil {
				p.LeaveOut(h.Location, err)
			}
		case displaced != nil:
			p.LeaveOut(h.Location, displaced)
		default:
			byName[h.Name] = append(byName[h.Name], h)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		ch.planName(&p, name, byName[name], present[name])
	}
	deleted := filter(p.Copies, func(c Copy) bool { return c.Location.Deleted })
	p.Copies = append(filter(p.Copies, func(c Copy) bool { return !c.Location.Deleted }), deleted...)
	p.Notes = slices.Concat(p.Notes, ch.tornGroups(p.Copies), ungrouped(p.Copies))
	return p, nil
}

// planName adds to p the media that have the same name.
func (ch Chooser) planName(p *Plan, name string, media []history, taken bool) {
	chosen, err := ch.pick(name, media)
	for _, h := range media {
		switch {
		case err != nil && !taken:
			p.LeaveOut(h.Location, CollisionError{fmt.Errorf("%s is one of %d media of that name; restore it by its source, or choose a cluster with --from: %w",
				h.describe(), len(media), atoll.ErrInvalid)})
		case taken || h.source != chosen.source:
			p.LeaveOut(h.Location, fmt.Errorf("%s: another medium of that name %w", h.describe(), atoll.ErrExist))
		default:
			ch.planMedium(p, h)
		}
	}
}

func (ch Chooser) planMedium(p *Plan, h history) {
	if err := ch.checkTimes(h); err != nil {
		p.LeaveOut(h.Location, err)
		return
	}
	c, found := h.newestIntact()
	if newest := h.copies[len(h.copies)-1]; !found || c.Version != newest.Version {
		p.LeaveOut(h.Location, newest.Restorable())
	}
	if found {
		c.Location = h.Location
		ch.addFromGroup(p, h, c)
	}
}

// tornGroups has a note for each chosen copy that is not of the instant of another chosen one,
// although the store has a copy of its medium that is.
func (l Listing) tornGroups(chosen []Copy) (notes []string) {
	byGroup, bySource := map[string]Copy{}, map[string]Copy{}
	for _, c := range chosen {
		byGroup[c.Meta.Group], bySource[c.Medium] = c, c
	}
	for _, c := range l.Copies() {
		partner, grouped := byGroup[c.Meta.Group]
		if taken, is := bySource[c.Medium]; c.Meta.Group != "" && grouped && is && taken.Meta.Group != c.Meta.Group {
			delete(byGroup, c.Meta.Group) // One note stands for the whole group.
			notes = append(notes, fmt.Sprintf("%s and %s are of different instants; %s was taken with the latter", taken.Label(), partner.Label(), c.Label()))
		}
	}
	return notes
}
