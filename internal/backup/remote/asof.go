package remote

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// AsOf returns a bucket's store as it was before a time, for reading only. key is nil for a plaintext store.
//
// Packs and indexes never change (rule 1), so it shows even deleted ones. A copy that was locked therefore
// restores, although a prune has since replaced a pack by a generation without a lock.
func AsOf(bucket objstore.Bucket, t time.Time, key *Key) (objstore.Store, error) {
	decoder, err := newDecoder()
	if err != nil {
		return nil, err
	}
	return bucket.AsOf(t, judge{Remote{sealer: newSealer(key), decoder: decoder}}), nil
}

// judge ranks the versions of objects by what the store's key authenticates.
type judge struct {
	reader Remote // reader has no store.
}

func (judge) Treatment(name string) objstore.Treatment {
	switch directoryOf(name) {
	case packsPrefix, indexPrefix:
		return objstore.Treatment{Permanent: true}
	case refsPrefix:
		return objstore.Treatment{Revived: strings.HasSuffix(name, "."+string(stageCopy))}
	case clonesPrefix:
		return objstore.Treatment{Revived: true, Checked: true}
	case damagePrefix:
		return objstore.Treatment{Checked: true}
	case labelsPrefix, clustersPrefix:
		return objstore.Treatment{Revived: true}
	}
	return objstore.Treatment{Revived: name == storeMarker}
}

// directoryOf returns the first part of a name with its slash, or "".
func directoryOf(name string) string { return name[:strings.IndexByte(name, '/')+1] }

func (j judge) Rank(ctx context.Context, version objstore.Store, o objstore.Object, thorough bool) (rank int, err error) {
	r := j.reader
	r.store = version
	kind := kindMarker
	switch directoryOf(o.Name) {
	case packsPrefix:
		kind = kindPack
	case indexPrefix:
		kind = kindIndex
	case refsPrefix:
		kind = kindReference
	case labelsPrefix:
		kind = kindLabel
	case clustersPrefix:
		kind = kindCluster
	}
	if kind == kindPack {
		rank, err = r.intactPages(ctx, o, thorough)
	} else if _, err = r.get(ctx, kind, o.Name, 0); err == nil {
		rank = 1
	}
	// Anybody can write the header of a later format, or put junk into an archive.
	if isDamage(err) || errors.Is(err, atoll.ErrVersion) || errors.Is(err, objstore.ErrArchived) {
		err = nil
	}
	return rank, err
}

// intactPages returns one more than the intact pages of a generation, since it may have only holes. An authentic
// table does not suffice: it may have been copied in front of junk, or from a smaller generation. Unless thorough,
// the pages count as intact if the object has the right size.
func (r *Remote) intactPages(ctx context.Context, o objstore.Object, thorough bool) (int, error) {
	family, _, _ := strings.Cut(strings.TrimPrefix(o.Name, packsPrefix), "/")
	m := mediumDir(family)
	g, ok := m.parseGeneration(o)
	if !ok {
		return 0, nil
	}
	p, err := r.openPack(ctx, m, g.id, o.Name)
	switch {
	case err != nil:
		return 0, err
	case !thorough && p.size() != o.Size:
		return 1, nil
	case !thorough:
		return 1 + p.pages, nil
	}
	unread := p.slots()
	err = (&packReader{remote: r, medium: m, progress: &meter{}}).readFrom(ctx, p, &unread, func([]piece) error { return nil })
	return 1 + p.pages - int(unread.count()), err
}
