package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// labelName returns the name of a medium's label. That of a clone is with its family, because older
// releases delete the label in a directory without references.
func (m member) labelName(medium mediumDir) string {
	if m.number == 0 {
		return m.family.under(labelsPrefix) + "label"
	}
	return m.under(labelsPrefix) + "-" + string(medium)
}

// parseLabelName is the inverse of labelName.
func parseLabelName(name string) (place member, medium mediumDir, ok bool) {
	family, rest, _ := strings.Cut(strings.TrimPrefix(name, labelsPrefix), "/")
	if rest == "label" {
		return member{family: mediumDir(family)}, mediumDir(family), true
	}
	number, clone, _ := strings.Cut(rest, "-")
	place, ok = parseClone(mediumDir(family), number)
	return place, mediumDir(clone), ok && mediumDir(clone).valid()
}

// SetLabel replaces a medium's label, in which the caller keeps what changes between copies. Prune
// deletes the label of a medium without references.
func (r *Remote) SetLabel(ctx context.Context, medium string, label []byte) error {
	if len(label) > MaxMetadata {
		return fmt.Errorf("a label has %d bytes, and the limit is %d: %w", len(label), MaxMetadata, atoll.ErrTooLarge)
	}
	place, err := r.locate(ctx, medium)
	if err != nil {
		return err
	}
	return r.put(ctx, kindLabel, place.labelName(r.sealer.mediumDir(medium)), label)
}

// Labels returns the label of each medium. A missing one is nil, and a damaged one is empty but not nil.
func (r *Remote) Labels(ctx context.Context, media []string) ([][]byte, error) {
	prefix := labelsPrefix
	if len(media) == 1 {
		place, err := r.locate(ctx, media[0])
		if err != nil {
			return nil, err
		}
		prefix = place.familyUnder(labelsPrefix)
	}
	listed, err := r.listMarkers(ctx, prefix)
	if err != nil {
		return nil, err
	}
	names := map[mediumDir]string{}
	for name := range listed {
		_, medium, ok := parseLabelName(name)
		if ok {
			names[medium] = max(names[medium], name)
		}
	}
	labels := make([][]byte, len(media))
	err = inParallel(ctx, smallRequests, len(media), func(ctx context.Context, _ *struct{}, i int) (err error) {
		name := names[r.sealer.mediumDir(media[i])]
		if name != "" {
			labels[i], err = r.get(ctx, kindLabel, name, 0)
		}
		if errors.Is(err, atoll.ErrCorrupt) {
			labels[i] = []byte{}
		}
		if isDamage(err) {
			return nil
		}
		return err
	})
	return labels, err
}

// LastStored returns the copy that was stored last of a medium, or of each for "". It reads no
// earlier references, and does not look for damage markers.
func (r *Remote) LastStored(ctx context.Context, medium string) (copies []Copy, _ error) {
	place, err := r.locate(ctx, medium)
	if err != nil {
		return nil, err
	}
	refs, err := r.listCopies(ctx, place.under(refsPrefix))
	if err != nil {
		return nil, err
	}
	for slices.Reverse(refs); len(refs) > 0; {
		stored, err := r.readCopies(ctx, slices.CompactFunc(slices.Clone(refs), func(a, b ref) bool { return a.id.member() == b.id.member() }))
		if err != nil {
			return nil, err
		}
		hidden := map[member]copyID{}
		for _, c := range stored {
			if c.hidden() {
				hidden[c.id.member()] = c.id
			} else {
				copies = append(copies, c.describe(nil))
			}
		}
		refs = slices.DeleteFunc(refs, func(f ref) bool {
			last, goesOn := hidden[f.id.member()]
			return !goesOn || f.id == last
		})
	}
	return copies, nil
}
