package offsite

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// minIDPrefix is how many digits of a random ID a user has to give.
	minIDPrefix = 8
	// maxCandidates bounds the media that an error lists.
	maxCandidates = 10
)

func abbreviates(prefix, id string) bool {
	whole := prefix != "" && prefix == id
	return whole || len(prefix) >= minIDPrefix && strings.HasPrefix(id, prefix)
}

// hasSource reports whether text is the medium's source. Both parts may be abbreviated.
func (h history) hasSource(text string) bool {
	cluster, medium, _ := strings.Cut(h.source, "/")
	clusterPrefix, mediumPrefix, _ := strings.Cut(text, "/")
	return abbreviates(clusterPrefix, cluster) && abbreviates(mediumPrefix, medium)
}

// describe names the medium in messages.
func (h history) describe() string {
	cluster, medium, _ := strings.Cut(h.source, "/")
	state := "called"
	if h.Deleted {
		state = "deleted, was"
	}
	return fmt.Sprintf("%.8s/%.8s (%s %q)", cluster, medium, state, h.Name)
}

// narrow keeps some copies, and drops the media that then have none.
func narrow(media []history, keep func(history, Copy) bool) (kept []history) {
	for _, h := range media {
		h.copies = filter(h.copies, func(c Copy) bool { return keep(h, c) })
		if len(h.copies) > 0 {
			kept = append(kept, h)
		}
	}
	return kept
}

// lookup returns what a source, a name or an ID stands for. A medium's present name stands for all
// its copies, and a former name for those that were made under it.
func (l Listing) lookup(text string) (media []history, byName bool, err error) {
	media = filter(l.media, func(h history) bool { return h.hasSource(text) })
	if len(media) == 0 && text != "" {
		media = narrow(l.media, func(h history, c Copy) bool { return h.Name == text || c.Meta.Name == text })
		if len(media) > 0 {
			return media, true, nil
		}
		media = narrow(l.media, func(_ history, c Copy) bool {
			return c.ID == text || abbreviates(text, c.ID[strings.LastIndexByte(c.ID, '-')+1:])
		})
		if n := len(copiesOf(media)); n > 1 {
			return nil, false, fmt.Errorf("%q is the beginning of %d IDs: %w", text, n, atoll.ErrInvalid)
		}
	}
	switch len(media) {
	case 0:
		return nil, false, l.notFound(text)
	case 1:
		return media, false, nil
	}
	return nil, false, ambiguous(text, media)
}

// atVersion keeps the copies of the one version that spec names after its "@", if it has one.
func (l Listing) atVersion(media []history, spec string) ([]history, error) {
	_, version, versioned := strings.Cut(spec, "@")
	if !versioned {
		return media, nil
	}
	media = narrow(media, func(_ history, c Copy) bool {
		matches := version == strconv.FormatUint(c.Meta.Version, 10) || version == c.Meta.VersionName
		return c.Unreadable == nil && version != "" && matches
	})
	if len(media) == 0 {
		return nil, l.notFound(spec)
	}
	if len(media) > 1 {
		return nil, ambiguous(spec, media)
	}
	if copies := media[0].copies; slices.ContainsFunc(copies, func(c Copy) bool { return c.Version != copies[0].Version }) {
		return nil, l.withListHint(fmt.Errorf("different versions were called %s; name a copy by its ID: %w", spec, atoll.ErrInvalid))
	}
	return media, nil
}

func (l Listing) match(spec string) (media []history, byName bool, err error) {
	name, _, _ := strings.Cut(spec, "@")
	if media, byName, err = l.lookup(name); err == nil {
		media, err = l.atVersion(media, spec)
	}
	return media, byName, err
}

// Match returns the copies that NAME[@VERSION], SOURCE[@VERSION] or an ID stands for. It returns
// ErrNotExist if there are none.
func (l Listing) Match(spec string) ([]Copy, error) {
	media, _, err := l.match(spec)
	return copiesOf(media), err
}

// ToForget is Match for copies that are to be deleted. A name must stand for a single medium of
// this cluster, and without a version it selects only the copies that were made under it.
func (l Listing) ToForget(spec string) ([]Copy, error) {
	media, byName, err := l.match(spec)
	if err != nil || !byName {
		return copiesOf(media), err
	}
	if len(media) > 1 {
		return nil, ambiguous(spec, media)
	}
	if clusterOf(media[0].source) != l.cluster {
		return nil, withSourceHint(fmt.Errorf("%q is %s of another cluster: %w", spec, media[0].describe(), atoll.ErrInvalid))
	}
	copies := filter(copiesOf(media), func(c Copy) bool { return c.Meta.Name == spec || strings.Contains(spec, "@") })
	if len(copies) == 0 {
		return nil, withSourceHint(fmt.Errorf("copy of %s under that name: %w", media[0].describe(), atoll.ErrNotExist))
	}
	return copies, nil
}

// From keeps the media of the cluster whose ID begins with prefix, and those whose source is unreadable.
func (l Listing) From(prefix string) (Listing, error) {
	l.media = filter(l.media, func(h history) bool { return h.source == "" || abbreviates(prefix, clusterOf(h.source)) })
	if !slices.ContainsFunc(l.media, func(h history) bool { return h.source != "" }) {
		return Listing{}, l.withListHint(fmt.Errorf("copy from cluster %.64q at remote %q: %w", prefix, l.remote, atoll.ErrNotExist))
	}
	return l, nil
}

func ambiguous(spec string, media []history) error {
	var names []string
	for _, h := range media[:min(len(media), maxCandidates)] {
		names = append(names, h.describe())
	}
	return withSourceHint(fmt.Errorf("%q is ambiguous among %d media: %s: %w", spec, len(media), strings.Join(names, ", "), atoll.ErrInvalid))
}

func (l Listing) notFound(spec string) error {
	return l.withListHint(fmt.Errorf("copy of %q at remote %q: %w", spec, l.remote, atoll.ErrNotExist))
}

func withSourceHint(err error) error {
	return api.WithHint(err, "give the source (CLUSTER/MEDIUM) instead of the name, or a copy's ID")
}

func (l Listing) withListHint(err error) error {
	return api.WithHint(err, fmt.Sprintf("%q lists the copies", "atoll remote copies "+l.remote))
}
