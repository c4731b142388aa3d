package offsite

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// EarlierRestore describes the restore that has created a medium.
type EarlierRestore struct {
	CopyID string
	Job    catalog.RemoteJob // Job is zero if the restore has succeeded.
}

func (h history) copyByID(id string) (Copy, bool) {
	if i := slices.IndexFunc(h.copies, func(c Copy) bool { return c.ID == id }); i >= 0 {
		return h.copies[i], true
	}
	return Copy{}, false
}

// toResume returns the intact copy of a medium whose failed restore under a name can continue.
func (ch Chooser) toResume(h history, name string) (Copy, bool) {
	j := ch.Earlier[name].Job
	if _, whole := ch.Origins[name]; whole || !resumable(j) || !ch.At.IsZero() {
		return Copy{}, false
	}
	c, found := h.copyByID(j.CopyID)
	return c, found && c.Restorable() == nil
}

// preferResumable returns the copy whose restore under a name can continue, or else newest.
func (ch Chooser) preferResumable(h history, name string, newest Copy) (_ Copy, notes []string) {
	c, found := ch.toResume(h, name)
	if !found {
		return newest, nil
	}
	c.Location = newest.Location
	if c.Version != newest.Version {
		notes = append(notes, fmt.Sprintf("passed over: %s, to resume the restore of %s", newest.Label(), c.Label()))
	}
	return c, notes
}

// restoredCopy reports whether a medium is here by a restore that has succeeded or still runs. The
// copy is zero if the store no longer has it.
func (ch Chooser) restoredCopy(h history) (_ Copy, here bool) {
	name := ch.locationThen(h).Name
	c, _ := h.copyByID(ch.Earlier[name].CopyID)
	return c, ch.Origins[name] == h.source
}

// continueGroup returns the one of groups that an earlier restore of media has begun, or else best.
// The choice has no group if none fits the media that are here.
func (ch Chooser) continueGroup(best *group, groups []*group, media []history) groupChoice {
	if !ch.At.IsZero() {
		groups = []*group{best}
	}
	having := func(c Copy) []*group {
		return filter(groups, func(g *group) bool { return c.ID != "" && g.copies[c.Medium].Version == c.Version })
	}
	follows := ""
	for _, h := range media {
		if c, here := ch.restoredCopy(h); here {
			groups, follows = having(c), h.Name
			if len(groups) == 0 {
				return groupChoice{follows: follows}
			}
		}
	}
	for _, h := range media {
		if c, found := ch.toResume(h, h.Name); found {
			if fitting := filter(having(c), (*group).complete); len(fitting) > 0 {
				groups, follows = fitting, h.Name
			}
		}
	}
	if follows == "" || slices.Contains(groups, best) {
		return groupChoice{group: best}
	}
	return groupChoice{slices.MaxFunc(groups, func(a, b *group) int { return a.intact - b.intact }), follows}
}

// laterSnapshots maps each snapshot of several media to one of them that is here in an earlier state,
// or will be once its restore has resumed.
func (ch Chooser) laterSnapshots() map[string]string {
	names := map[string]string{}
	for _, h := range ch.until(ch.media) {
		restored, here := ch.restoredCopy(h)
		if !here {
			restored, here = ch.toResume(h, h.Name)
		}
		for _, c := range slices.Backward(h.copies) {
			if !here || c.Version == restored.Version {
				break
			}
			if c.Meta.Group != "" {
				names[c.Meta.Group] = h.Name
			}
		}
	}
	return names
}

func otherInstant(c Copy, earlier string) error {
	return fmt.Errorf("%s: the earlier restore of %q is of another instant; remove that medium, or name a version: %w", c.Label(), earlier, atoll.ErrInvalid)
}

// instant identifies the group or the snapshot that a copy belongs to, if any.
func (c Copy) instant() string { return cmp.Or(c.Meta.Member.ID, c.Meta.Group) }

// checkPartners refuses a chosen copy if another of its medium was taken with a medium that has been
// restored here, or if such a medium of the same series is of an instant that the store no longer has.
// In a medium's own cluster, this applies only after its restore has failed.
func (ch Chooser) checkPartners(chosen []Copy, seriesOf map[string]series) error {
	if ch.NewName != "" || !ch.At.IsZero() {
		return nil
	}
	byInstant, bySeries, media := map[string]string{}, map[series]string{}, map[string]history{}
	for _, h := range ch.media {
		if c, here := ch.restoredCopy(h); here {
			byInstant[c.instant()], bySeries[seriesOf[h.source]] = h.Name, h.Name
		} else if !ch.isLocal(h) || ch.Earlier[h.Name].CopyID != "" {
			media[h.source] = h
		}
	}
	delete(byInstant, "")
	for _, c := range chosen {
		h, applies := media[c.Medium]
		fitting := filter(h.copies, func(other Copy) bool { return byInstant[other.instant()] != "" })
		if other := filter(fitting, func(other Copy) bool { return other.Version != c.Version }); len(other) > 0 {
			return fmt.Errorf("%q was restored from the instant of %s; name that version, or %s: %w",
				byInstant[other[0].instant()], other[0].Label(), c.Label(), atoll.ErrInvalid)
		}
		if partner := bySeries[seriesOf[c.Medium]]; applies && len(fitting) == 0 && partner != "" && seriesOf[c.Medium].name != "" {
			return otherInstant(c, partner)
		}
	}
	return nil
}
