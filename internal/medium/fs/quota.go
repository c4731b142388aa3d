package fs

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
)

// Quota bounds what a directory has below it, or what a user owns; 0 is no bound.
type Quota struct {
	Bytes int64 // as in Usage
	Files int64 // and directories
}

// userBit marks numbers that mean users where others mean directories.
const userBit = 1 << 63

// OfUser is who SetQuota and Quota take for a user and not for a directory.
func OfUser(uid uint32) uint64 { return userBit | uint64(uid) }

// limit is a quota and what is left of it: at least that much, for what writes over
// something is taken for new. When nothing is left the totals tell.
type limit struct {
	Quota
	id           uint64
	mu           sync.Mutex // held while the totals are asked
	bytes, files atomic.Int64
}

// quotas is all limits. What changes them also forgets which hold where.
type quotas struct {
	any   atomic.Bool
	mu    sync.Mutex
	list  map[uint64]*limit
	above map[uint64][]*limit // which hold in a directory
	moves int                 // how often above was forgotten
}

func (q *quotas) forget() {
	if !q.any.Load() {
		return
	}
	q.mu.Lock()
	q.above = map[uint64][]*limit{}
	q.moves++
	q.mu.Unlock()
}

// has reports whether a directory has a quota of its own.
func (q *quotas) has(dir uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.list[dir] != nil
}

// loadQuotas reads the limits.
func (f *FS) loadQuotas() error {
	q := &f.quotas
	q.list, q.above = map[uint64]*limit{}, map[uint64][]*limit{}
	return f.index.scan([]byte{keyQuota}, []byte{keyQuota + 1}, func(k, v []byte) (bool, error) {
		if len(v) != 16 {
			return false, errors.New("quota makes no sense")
		}
		l := &limit{id: beUint64(k[1:])}
		var err, ferr error
		l.Bytes, err = decodeCount(v[:8])
		l.Files, ferr = decodeCount(v[8:])
		q.list[l.id] = l
		q.any.Store(true)
		return true, errors.Join(err, ferr)
	})
}

// SetQuota sets the quota of a directory, or of a user (OfUser); the zero one takes it away.
// ErrUnsupported if the file system keeps no totals.
func (c *Client) SetQuota(id uint64, quota Quota) error {
	f := c.f
	if quota.Bytes < 0 || quota.Files < 0 {
		return ErrInvalid
	}
	if !f.index.totals.on {
		return ErrUnsupported
	}
	if err := f.begin(); err != nil {
		return err
	}
	defer f.end()
	if id&userBit == 0 {
		if a, err := c.Attr(id); err != nil || !a.IsDir() {
			return cmp.Or(err, ErrNotDir)
		}
		if err := f.makeExplicit(id); err != nil {
			return err
		}
	}
	b, k := f.index.batch(), key1(keyQuota, id)
	if quota == (Quota{}) {
		b.delete(k.one())
	} else {
		b.set(k.one(), append(count(quota.Bytes), count(quota.Files)...))
	}
	if err := b.commit(); err != nil {
		return err
	}
	f.quotas.mu.Lock()
	if quota == (Quota{}) {
		delete(f.quotas.list, id)
	} else {
		f.quotas.list[id] = &limit{Quota: quota, id: id}
	}
	f.quotas.any.Store(len(f.quotas.list) > 0)
	f.quotas.above = map[uint64][]*limit{}
	f.quotas.moves++
	f.quotas.mu.Unlock()
	return f.index.sync()
}

// Quota returns the quota of a directory or user (OfUser), and what counts for it now.
func (c *Client) Quota(ctx context.Context, id uint64) (Quota, Usage, error) {
	if err := c.f.enter(); err != nil {
		return Quota{}, Usage{}, err
	}
	defer c.f.exit()
	var quota Quota
	c.f.quotas.mu.Lock()
	if l := c.f.quotas.list[id]; l != nil {
		quota = l.Quota
	}
	c.f.quotas.mu.Unlock()
	u, err := c.f.total(ctx, id)
	return quota, u, err
}

// limits returns those that hold for what a user has in a directory.
func (f *FS) limits(dir uint64, uid uint32) ([]*limit, error) {
	q := &f.quotas
	q.mu.Lock()
	list, known := q.above[dir]
	user, moves := q.list[OfUser(uid)], q.moves
	q.mu.Unlock()
	if !known && dir != 0 {
		for at := dir; ; {
			q.mu.Lock()
			if l := q.list[at]; l != nil {
				list = append(list, l)
			}
			q.mu.Unlock()
			if at == Root {
				break
			}
			k := key1(keyInode, at)
			err := f.index.view(k.one(), func(v []byte) error {
				r, err := decodeRecord(v)
				at = r.parent
				return err
			})
			if err != nil {
				return nil, err
			}
		}
		q.mu.Lock()
		if q.moves == moves && len(q.above) < 100_000 {
			q.above[dir] = list[:len(list):len(list)]
		}
		q.mu.Unlock()
	}
	if user != nil {
		list = append(list[:len(list):len(list)], user)
	}
	return list, nil
}

// afford takes from all quotas that hold for a user in a directory; ErrQuota if one does
// not allow it. No inode is locked, and no token in hand.
func (f *FS) afford(ctx context.Context, dir uint64, uid uint32, bytes, files int64) error {
	if !f.quotas.any.Load() {
		return nil
	}
	list, err := f.limits(dir, uid)
	for _, l := range list {
		if err == nil {
			err = f.pay(ctx, l, bytes, files)
		}
	}
	return err
}

func (f *FS) pay(ctx context.Context, l *limit, bytes, files int64) error {
	if l.take(bytes, files) {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	u, err := f.total(ctx, l.id)
	if err != nil {
		return err
	}
	left := func(limit, used int64) int64 {
		if limit == 0 {
			return math.MaxInt64 / 2
		}
		return limit - used
	}
	l.bytes.Store(left(l.Bytes, u.Bytes))
	l.files.Store(left(l.Files, u.Files+u.Dirs))
	if !l.take(bytes, files) {
		return ErrQuota
	}
	return nil
}

func (l *limit) take(bytes, files int64) bool {
	a, b := l.bytes.Add(-bytes), l.files.Add(-files)
	if (a >= 0 || bytes == 0) && (b >= 0 || files == 0) {
		return true
	}
	l.bytes.Add(bytes)
	l.files.Add(files)
	return false
}

// affordIn is afford for data of a file.
func (f *FS) affordIn(ctx context.Context, in *inode, bytes int64) error {
	if !f.quotas.any.Load() {
		return nil
	}
	in.mu.Lock()
	dir, uid := in.told.dir, in.rec.uid
	in.mu.Unlock()
	return f.afford(ctx, dir, uid, bytes, 0)
}

// affordName is afford for the first name of a file that was made without: until then it
// counts nowhere.
func (f *FS) affordName(in *inode, dir uint64) error {
	if !f.quotas.any.Load() {
		return nil
	}
	in.mu.Lock()
	a := in.attr()
	in.mu.Unlock()
	if a.Nlink > 0 {
		return nil
	}
	return f.afford(f.ctx, dir, a.UID, a.Blocks*512, 1)
}
