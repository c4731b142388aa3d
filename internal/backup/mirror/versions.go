package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
)

// This file compares the source's list of versions with the follower's; copyversions.go explains what a follower does with
// the result. All state is in properties of versions.
const (
	propPrefix = "atoll.mirror-"
	// propMedia, on a snapshot, has the IDs of the mirror's media in the cluster that made it. A snapshot
	// that a release up to 0.4.0 has left lacks it, and brings no versions.
	propMedia = propPrefix + "media"
	// propOrigin, on a copy, has the ID of the version.
	propOrigin = propPrefix + "origin"
	// propShared has the term in which the source has last listed this version; see versionCopier.term.
	propShared = propPrefix + "shared"
)

// renewalPart is the fraction of the cluster's cap after which a capped lock is renewed.
const renewalPart = 24

// mediaList returns the value of propMedia.
func mediaList(m catalog.Mirror) string {
	ids := make([]string, len(m.Media))
	for i, id := range m.Media {
		ids[i] = id.String()
	}
	return strings.Join(ids, ",")
}

// versionID identifies a version and its copies in all clusters.
func versionID(mediumID string, number uint64, made time.Time, props map[string]string) string {
	return cmp.Or(props[propOrigin], fmt.Sprintf("%s/%d/%d", mediumID, number, made.Unix()))
}

func localID(id atoll.MediumID, v *medium.Version) string {
	return versionID(id.String(), v.Number, v.Time, v.Props)
}

// sourceID returns the ID of a listed version. That of a hidden version is its snapshot's, or empty.
func sourceID(v *atollv1.Version) string {
	if v.Internal {
		return v.Properties[ingest.PropMirrorSnapshot]
	}
	return versionID(v.MediumId, v.Number, v.Time.AsTime(), v.Properties)
}

// versionRef names a version in a request for pages. It is empty for nil.
func versionRef(v *atollv1.Version) string {
	if v == nil {
		return ""
	}
	return "@" + strconv.FormatUint(v.Number, 10)
}

// sourceVersions has the visible versions and the snapshots of a medium in the other cluster, by their IDs.
type sourceVersions map[string]*atollv1.Version

// listVersions lists the versions of a mirror's medium. It returns nil if the maker of a snapshot sends none.
func (p *peer) listVersions(ctx context.Context, m catalog.Mirror, index int, snapshot string) (sourceVersions, error) {
	theirs, err := p.side(ctx, m)
	if err != nil {
		return nil, err
	}
	if index >= len(theirs.Media) {
		return nil, p.named(fmt.Errorf("its mirror %q has %d media: %w", m.Name, len(theirs.Media), atoll.ErrInvalid))
	}
	var list *atollv1.ListVersionsResponse
	err = p.try(ctx, func(c *api.Client) (err error) {
		ctx, cancel := context.WithTimeout(ctx, callLimit)
		defer cancel()
		list, err = c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: theirs.Media[index], All: true})
		return err
	})
	if err != nil {
		return nil, err
	}
	src, err := indexVersions(list.Versions, index, snapshot)
	return src, p.named(err)
}

// indexVersions is listVersions for a list that has arrived. The list was requested by name, so it must
// prove to be that of the mirror's medium (MR10).
func indexVersions(list []*atollv1.Version, index int, snapshot string) (sourceVersions, error) {
	src := sourceVersions{}
	for _, v := range list {
		if id := sourceID(v); id != "" && !v.Deleting && src[id] == nil {
			src[id] = v
		}
	}
	made := src[snapshot]
	if made != nil && made.Properties[propMedia] == "" {
		return nil, nil
	}
	if ids := strings.Split(made.GetProperties()[propMedia], ","); made == nil || index >= len(ids) || ids[index] != made.MediumId {
		return nil, fmt.Errorf("list versions: the medium was renamed or has lost snapshot %s: %w", snapshot, atoll.ErrNotExist)
	}
	return src, nil
}

// common maps the IDs of the versions and snapshots that both clusters have to their numbers here.
func (src sourceVersions) common(m catalog.Mirror, id atoll.MediumID, st medium.State) map[string]uint64 {
	numbers := map[string]uint64{}
	for i := range st.Versions {
		v := &st.Versions[i]
		if key := localID(id, v); !v.Hidden() && src[key] != nil {
			numbers[key] = v.Number
		}
		if key := v.Props[ingest.PropMirrorSnapshot]; src[key] != nil && m.VersionOf(m.Snapshot(key), id) == v.Number {
			numbers[key] = v.Number
		}
	}
	return numbers
}

// missing returns the named, protected or released versions that are not in common, oldest first.
func (src sourceVersions) missing(common map[string]uint64) (list []*atollv1.Version) {
	for id, v := range src {
		marked := v.Name != "" || v.Protected || v.Release
		if marked && !v.Internal && common[id] == 0 {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b *atollv1.Version) int { return cmp.Compare(a.Number, b.Number) })
	return list
}

// nearest returns the common version whose number is closest to v's, since it probably differs least.
// It prefers the older of two, and returns nil if there is none.
func (src sourceVersions) nearest(common map[string]uint64, v *atollv1.Version) (best *atollv1.Version) {
	distance := func(x *atollv1.Version) uint64 { return max(x.Number, v.Number) - min(x.Number, v.Number) }
	for id := range common {
		if x := src[id]; best == nil || cmp.Or(cmp.Compare(distance(x), distance(best)), cmp.Compare(x.Number, best.Number)) < 0 {
			best = x
		}
	}
	return best
}

// copyProps returns the properties that a copy of v gets.
func copyProps(v *atollv1.Version) map[string]string {
	props := map[string]string{}
	maps.Copy(props, v.Properties)
	maps.DeleteFunc(props, func(key, _ string) bool {
		// Schedules take the highest number for their newest version, which a copy need not be.
		return strings.HasPrefix(key, propPrefix) || key == "schedule" || key == "schedule-time"
	})
	if v.Group != "" {
		props["group"] = v.Group
	}
	props[propOrigin] = sourceID(v)
	return props
}

// applyAttributes gives the versions that both clusters have the source's names, memos, protection and release.
// It reports whether it has changed st. It replaces properties, and does not change them in place.
//
// A lock does not become a protection, because after a promotion nothing would end that.
func (src sourceVersions) applyAttributes(term string, id atoll.MediumID, st *medium.State) (changed bool) {
	names := map[string]bool{}
	var own []*medium.Version
	release := st.Release
	for i := range st.Versions {
		v := &st.Versions[i]
		if v.Hidden() {
			continue
		}
		theirs := src[localID(id, v)]
		if theirs == nil {
			own = append(own, v)
			continue
		}
		changed = changed || v.Name != theirs.Name || v.Memo != theirs.Memo
		v.Name, v.Memo, names[theirs.Name] = theirs.Name, theirs.Memo, true
		changed = setProp(v, propShared, term) || changed
		changed = followProtection(v, theirs.Protected && !theirs.OnlyLocked) || changed
		if theirs.Release {
			st.Release = v.Number
		}
	}
	for _, v := range own {
		if v.Name != "" && names[v.Name] {
			v.Name, changed = fmt.Sprintf("%.40s-local-%d", v.Name, v.Number), true
		}
	}
	// A release mark ends only with its version or by moving, so it stays until the newer one has arrived.
	return changed || st.Release != release
}

// longerLocks maps the numbers of the versions that the source has locked for longer to the end of that lock, or to limit.
// The limit moves on with the time, so a lock is renewed to it only once that gains a renewalPart of its length.
func (src sourceVersions) longerLocks(id atoll.MediumID, st medium.State, now, limit time.Time) map[uint64]time.Time {
	ends := map[uint64]time.Time{}
	for i := range st.Versions {
		v := &st.Versions[i]
		end := src[localID(id, v)].GetLockedUntil().AsTime()
		if end.After(limit) {
			if limit.Sub(v.Lock().Until) < limit.Sub(now)/renewalPart {
				continue
			}
			end = limit
		}
		if !v.Hidden() && end.After(now) && end.After(v.Lock().Until) {
			ends[v.Number] = end
		}
	}
	return ends
}

// followProtection protects v if the source does, and ends only a protection that came from the source.
func followProtection(v *medium.Version, protected bool) (changed bool) {
	if protected {
		if changed = v.Flags&medium.FlagProtected == 0; changed {
			v.Flags |= medium.FlagProtected
			setProp(v, ingest.PropMirrorProtected, "true")
		}
		return changed
	}
	if v.Props[ingest.PropMirrorProtected] != "" {
		v.Flags &^= medium.FlagProtected
	}
	return setProp(v, ingest.PropMirrorProtected, "")
}

// removed returns the numbers of the versions that the source has had and deleted, except those that
// were protected in this cluster (MR10).
func (src sourceVersions) removed(term string, id atoll.MediumID, st medium.State) (numbers []uint64) {
	for i := range st.Versions {
		v := &st.Versions[i]
		protectedHere := v.Flags&medium.FlagProtected != 0 && v.Props[ingest.PropMirrorProtected] == ""
		if !v.Hidden() && v.Props[propShared] == term && src[localID(id, v)] == nil && !protectedHere {
			numbers = append(numbers, v.Number)
		}
	}
	return numbers
}

// setProp sets a property in a new map, or removes it if value is empty.
func setProp(v *medium.Version, key, value string) (changed bool) {
	if v.Props[key] == value {
		return false
	}
	props := map[string]string{key: value}
	for k, p := range v.Props {
		if k != key {
			props[k] = p
		}
	}
	if value == "" {
		delete(props, key)
	}
	v.Props = props
	return true
}
