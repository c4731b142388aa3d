package offsite

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// A copy or label must have space for more than a bucket's rules. It takes rules beyond maxBucketRules only if the
// JSON of all the medium's properties, which include them, is within maxPropsJSON.
const (
	maxBucketRules = 96 << 10
	maxPropsJSON   = 232 << 10
)

// rulesTooLarge stands for bucket rules that do not fit. A restore reports rules that are not JSON.
const rulesTooLarge = "too large"

// Location says where a medium is in its cluster's tree of names and who may use it, or did until it was deleted.
type Location struct {
	Name string `json:"name"`
	// DirOwners has the owner of each directory in Name, from the top. It is empty if they are unknown.
	DirOwners []string `json:"dirOwners,omitempty"`
	Deleted   bool     `json:"deleted,omitempty"`

	// Owner is empty in the labels of releases up to 0.3.0, which have no BucketRules either.
	Owner       string `json:"owner,omitempty"`
	BucketRules string `json:"bucketRules,omitempty"`
	// Revision is the catalog's generation and a revision at which the medium had Name, or zero.
	Revision [2]int64 `json:"revision,omitzero"`

	past bool // The location is that of a copy, and the medium may have left it since.
}

// locationOf returns a medium's location without the owners of its directories.
func locationOf(st *catalog.State, rec catalog.Medium) Location {
	l := Location{
		Name: rec.Name, Deleted: rec.State != catalog.MediumLive, Owner: cmp.Or(rec.Owner, catalog.Root),
		BucketRules: settings.BucketRules.Of(rec), Revision: [2]int64{st.Generation, rec.Rev},
	}
	if len(l.BucketRules) > maxBucketRules {
		if text, err := json.Marshal(rec.Props); err != nil || len(text) > maxPropsJSON {
			l.BucketRules = rulesTooLarge
		}
	}
	return l
}

// equal ignores the revisions.
func (l Location) equal(other Location) bool {
	samePlace := l.Name == other.Name && l.Deleted == other.Deleted && slices.Equal(l.DirOwners, other.DirOwners)
	return samePlace && l.Owner == other.Owner && l.BucketRules == other.BucketRules
}

// Directories returns the paths of the directories in a name, from the top.
func Directories(name string) (paths []string) {
	for i, c := range name {
		if c == '/' {
			paths = append(paths, name[:i])
		}
	}
	return paths
}

// DirOwner returns the recorded owner of a directory, or "".
func (l Location) DirOwner(path string) string {
	if i := slices.Index(Directories(l.Name), path); i >= 0 && i < len(l.DirOwners) {
		return l.DirOwners[i]
	}
	return ""
}

// label records in the store that a medium's location has changed since its last copy.
type label struct {
	Format int `json:"format"`
	Location
	After string    `json:"after"`         // A copy with a higher ID than After supersedes the label.
	Time  time.Time `json:"time,omitzero"` // Time is when Name or Deleted changed.

	damaged bool // The store has a label that cannot be read.
}

// parseLabel returns the zero label for nil, and for one of another format.
func parseLabel(data []byte) (l label) {
	err := json.Unmarshal(data, &l)
	otherFormat := l.Format > metadataFormat || err == nil && l.Format != metadataFormat
	if data == nil || otherFormat {
		return label{}
	}
	if err != nil || catalog.ValidateName(l.Name) != nil {
		return label{damaged: true}
	}
	return l
}

func (h history) labelError() error {
	return fmt.Errorf("the label of %s is damaged, so a rename or deletion may be lost: %w", h.describe(), atoll.ErrCorrupt)
}

// movedTo returns the label of a medium that is found at a location. A purged medium has no name
// any more, and keeps its last one.
func (l label) movedTo(to Location, now time.Time) label {
	if to.Deleted && (to.Name == "" || to.Name == l.Name) {
		to = l.Location
		to.Deleted = true
	}
	if to.Name != l.Name || to.Deleted != l.Deleted {
		l.Time = now.UTC()
	}
	l.Location, l.damaged = to, false
	return l
}

// locate looks up media in the catalog. It leaves out those whose records cannot be decoded.
func locate(ctx context.Context, cat *catalog.Catalog, ids []atoll.MediumID) (map[atoll.MediumID]Location, error) {
	records, err := cat.LookUpMedia(ctx, ids)
	if err != nil {
		return nil, err
	}
	found, owners := map[atoll.MediumID]Location{}, map[string]string{}
	for _, id := range ids {
		rec, known := records[id]
		if !known {
			continue
		}
		if rec == nil {
			found[id] = Location{Deleted: true}
			continue
		}
		l := locationOf(cat.State(), *rec)
		if !l.Deleted {
			if l.DirOwners, err = dirOwners(ctx, cat, rec.Name, owners); err != nil {
				return nil, err
			}
		}
		found[id] = l
	}
	return found, nil
}

// dirOwners returns the owners of the directories in a name. cache maps paths to owners.
func dirOwners(ctx context.Context, cat *catalog.Catalog, name string, cache map[string]string) (owners []string, err error) {
	for _, path := range Directories(name) {
		if cache[path] == "" {
			e, err := cat.Entry(ctx, path)
			if err != nil && !errors.Is(err, atoll.ErrNotExist) {
				return nil, err
			}
			if e.Dir != nil { // Otherwise the medium has just been moved away.
				cache[path] = e.Dir.Owner
			}
		}
		owners = append(owners, cache[path])
	}
	return owners, nil
}
