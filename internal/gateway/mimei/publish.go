package mimei

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"hash"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/db"
	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// MiMeiPublish returns where the newest version can be had. Upstream announces that
// in a table that all nodes share; here every server of the cluster has each version
// as soon as it is made, so there is nothing to announce.
func (c calls) MiMeiPublish(ctx context.Context, sid, dhts, mid string) ([]mimei.Provider, error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightVersion)
	if err != nil {
		return nil, err
	}
	return c.s.providers(ctx, r, "last")
}

// MiMeiFindProvs returns the servers that have the newest version, at most count.
func (c calls) MiMeiFindProvs(ctx context.Context, sid, dhts, mid string, count int) ([]mimei.Provider, error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightList)
	if err != nil {
		return nil, err
	}
	all, err := c.s.providers(ctx, r, "last")
	if count > 0 {
		all = all[:min(count, len(all))]
	}
	return all, err
}

func (s *Service) providers(ctx context.Context, r *record, ver string) ([]mimei.Provider, error) {
	v, err := s.version(ctx, r, ver)
	if err != nil {
		return nil, err
	}
	cluster, err := s.backend.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	out := []mimei.Provider{}
	for _, addr := range cluster.Servers {
		out = append(out, mimei.Provider{Address: addr, Mid: r.Mid, Ver: label(*v)})
	}
	return out, nil
}

// MMSum returns a digest of what a version has: the same for the same keys, values
// and files, whatever their history. It reads everything.
func (c calls) MMSum(ctx context.Context, sid, mid, ver string, tp ...string) (string, error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightRead)
	if err != nil {
		return "", err
	}
	number, err := c.s.versionNumber(ctx, r, ver)
	if err != nil {
		return "", err
	}
	v, err := c.s.visitRecord(ctx, r, number)
	if err != nil {
		return "", err
	}
	defer v.Leave()
	sum, err := v.sum(ctx)
	if err != nil {
		return "", err
	}
	return base64.RawURLEncoding.EncodeToString(sum), nil
}

// sum returns a digest of all contents.
func (v *Visit) sum(ctx context.Context) (sum []byte, err error) {
	h := sha256.New()
	switch {
	case v.Files != nil:
		err = tree{v.Files}.sum(ctx, h, rootIno)
	case v.far != nil:
		a, err := v.far.ask(ctx, question{Op: opSum})
		return a.Data, err
	default:
		err = v.DB.Snapshot(ctx, func(ctx context.Context, s *db.Snapshot) error { return sumKeys(ctx, s, h) })
	}
	return h.Sum(nil), err
}

// add hashes texts with their lengths, so that no two lists look the same.
func add(h hash.Hash, parts ...[]byte) {
	for _, p := range parts {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(p))))
		h.Write(p)
	}
}

// sumKeys hashes all keys in their order.
func sumKeys(ctx context.Context, s *db.Snapshot, h hash.Hash) error {
	for kind := db.String; kind <= db.Stream; kind++ {
		err := s.KeysOf(ctx, kind, func(tx *db.Tx, name []byte) error {
			add(h, []byte{byte(kind)}, name)
			return sumKey(tx, h, kind, name)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func sumKey(tx *db.Tx, h hash.Hash, kind db.Kind, name []byte) error {
	value := func(v db.Value) bool { add(h, v); return true }
	switch kind {
	case db.String:
		v, err := tx.Get(name)
		value(v)
		return err
	case db.List:
		return tx.Range(name, 0, -1, value)
	case db.Stream:
		s, err := tx.Entries(name, false)
		if err != nil || s == nil {
			return err
		}
		s.Each(db.StreamID{}, db.MaxStreamID(), false, func(id db.StreamID, fields [][]byte) bool {
			add(h, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Ms), id.Seq))
			add(h, fields...)
			return true
		})
		return nil
	case db.ZSet:
		return tx.ZScores(name, db.MinScore, db.MaxScore, false, func(m []byte, s db.Score) bool {
			add(h, m, binary.BigEndian.AppendUint64(nil, uint64(s)))
			return true
		})
	}
	return tx.Each(kind, name, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool {
		add(h, name, v)
		return true
	})
}

// sum hashes a directory with all below it.
func (t tree) sum(ctx context.Context, h hash.Hash, dir uint64) error {
	all, err := t.list(dir)
	for _, i := range all {
		if err != nil {
			return err
		}
		var a files.Attr
		if a, err = t.Lookup(dir, i.FName); err != nil {
			return err
		}
		add(h, []byte(i.FName), []byte{byte(a.Mode >> 12)})
		switch a.Mode & unix.S_IFMT {
		case unix.S_IFDIR:
			err = t.sum(ctx, h, a.Ino)
		case unix.S_IFREG:
			var sums []byte
			if sums, err = t.sums(ctx, a.Ino, a.Size, &pieces{}); err == nil {
				add(h, sums, binary.BigEndian.AppendUint64(nil, uint64(a.Size)))
			}
		}
	}
	add(h, nil) // the end of the directory
	return err
}
