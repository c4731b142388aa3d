package fs

import (
	"context"
	"fmt"
	"slices"
)

// FilesAt returns the sorted paths of up to limit files that have data in certain ranges of the
// volume, and reports whether there are more. overlaps says whether a range of bytes touches those.
// A file with several names is returned under each. It scans the index once for each directory level.
func (f *FS) FilesAt(ctx context.Context, overlaps func(off, n int64) bool, limit int) (paths []string, more bool, err error) {
	if err := f.enter(); err != nil {
		return nil, false, err
	}
	defer f.exit()
	snap := f.index.NewSnapshot()
	defer snap.Close()
	s := &fileSearch{scan: &checker{f: f, ctx: ctx, snap: snap}, overlaps: overlaps, limit: limit, pending: map[uint64][]string{}}
	if err = s.findInodes(); err == nil {
		err = s.findVersions()
	}
	for depth := 0; err == nil && len(s.pending) > 0 && depth < maxSearchDepth; depth++ {
		err = s.ascend()
	}
	if err != nil {
		return nil, false, fmt.Errorf("find files by their pages: %w", err)
	}
	slices.Sort(s.paths)
	return s.paths, s.more || len(s.pending) > 0, nil
}

// maxSearchDepth ends a search in a damaged index whose directories form a cycle.
const maxSearchDepth = 256

type fileSearch struct {
	scan     *checker
	overlaps func(off, n int64) bool
	limit    int
	pending  map[uint64][]string // pending has the ends of paths, by the inode whose name precedes them.
	paths    []string
	more     bool
}

func (s *fileSearch) findInodes() error {
	err := s.scan.each(keyInode, func(k, v []byte) error {
		r, err := decodeRecord(v)
		if err != nil || r.flags&flagExtents == 0 {
			return err
		}
		return s.match(beUint64(k[1:]), r.tail, 0)
	})
	if err != nil {
		return err
	}
	return s.scan.each(keyExtents, func(k, v []byte) error {
		return s.match(beUint64(k[1:]), v, int64(beUint64(k[9:]))*regionPages)
	})
}

func (s *fileSearch) match(ino uint64, encoded []byte, base int64) error {
	list, err := decodeExtents(encoded, base)
	if s.pending[ino] == nil && slices.ContainsFunc(list, func(e extent) bool { return s.overlaps(e.at*pageSize, e.n*pageSize) }) {
		if len(s.pending) < s.limit {
			s.pending[ino] = []string{""}
		} else {
			s.more = true
		}
	}
	return err
}

// findVersions names the pending files that are noncurrent versions of objects, as S3 addresses them.
func (s *fileSearch) findVersions() error {
	return s.scan.each(keyHistory, func(k, v []byte) error {
		key, sequence, ino, err := decodeHistory(k, v)
		if s.pending[ino] != nil {
			delete(s.pending, ino)
			s.paths = append(s.paths, fmt.Sprintf("/%s?versionId=%016x", key, sequence))
		}
		return err
	})
}

// ascend prepends one name to each pending path. Files without a name drop out.
func (s *fileSearch) ascend() error {
	below, count := s.pending, len(s.paths)
	s.pending = map[uint64][]string{}
	return s.scan.each(keyEntry, func(k, v []byte) error {
		e, err := decodeEntry(v)
		if err != nil {
			return err
		}
		for _, rest := range below[e.ino] {
			count++
			switch dir, path := beUint64(k[1:]), "/"+e.name+rest; {
			case count > s.limit:
				s.more = true
			case dir == Root:
				s.paths = append(s.paths, path)
			default:
				s.pending[dir] = append(s.pending[dir], path)
			}
		}
		return nil
	})
}
