package mimei

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// keyFollow has the media that are fetched again and again: mid: where from.
var keyFollow = []byte("follow")

// source is another cluster that a medium comes from.
type source struct {
	From string `json:"from"` // https://HOST:PORT, or another address for Dial
	PPT  string `json:"ppt"`
	CA   string `json:"ca"`
	User string `json:"user"` // of this cluster, who asked for it
	Uid  string `json:"uid"`
}

func newSource(x *session, from string, opt []string) (*source, error) {
	if plain := strings.TrimPrefix(from, "clear:"); !strings.HasPrefix(from, "https://") && !strings.HasPrefix(plain, "http://") {
		return nil, fail(mimei.ErrArg, "cluster %q: want https://HOST:PORT", shorten(from))
	}
	s := &source{From: from, User: x.name, Uid: x.uid}
	for _, o := range opt {
		name, v, _ := strings.Cut(o, "=")
		switch name {
		case "":
		case "ppt":
			s.PPT = v
		case "ca":
			s.CA = v
		default:
			return nil, fail(mimei.ErrArg, `option %q: want ppt=PASSPORT of a user there, or ca=HASH of that cluster's CA (GetVar "ca")`, shorten(o))
		}
	}
	if s.PPT == "" {
		return nil, fail(mimei.ErrArg, "want ppt=PASSPORT of a user of %s who may read the medium; SignPPT makes one there", from)
	}
	return s, nil
}

// MMSync fetches a version of a medium from another cluster, with the files that it refers
// to, and returns its number. Only what differs from the newest version that both have
// comes over. from is https://HOST:PORT; ppt=PASSPORT of a user who may read the medium
// there is needed, ca=HASH of that cluster's authority, which GetVar "ca" tells there.
func (c calls) MMSync(ctx context.Context, sid, mid, from, ver string, opt ...string) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	if err := c.s.allowedSync(ctx, x); err != nil {
		return "", err
	}
	src, err := newSource(x, from, opt)
	if err != nil {
		return "", err
	}
	return c.fetch(ctx, x, mid, ver, src)
}

// enter begins a session at the other cluster.
func (src *source) enter(ctx context.Context) (there *mimei.Client, sid string, leave func(), err error) {
	var conf *tls.Config
	if src.CA != "" {
		conf = pki.PinnedTLS(src.CA, nil)
	}
	c, err := mimei.Dial(src.From, conf)
	if err != nil {
		return nil, "", nil, err
	}
	there = c.WithContext(ctx)
	me, err := there.Login(src.PPT)
	if err != nil {
		return nil, "", nil, errors.Join(told(src, err), c.Close())
	}
	return there, me.Sid, func() {
		_ = there.Logout(me.Sid) // it ends by itself
		_ = c.Close()
	}, nil
}

// MMPublish is MMSync from the other side: it brings a version to another cluster, with the
// files that it refers to, and returns its number. The user of the passport may administer
// the copy there. So media get to clusters that cannot reach this one.
func (c calls) MMPublish(ctx context.Context, sid, mid, to, ver string, opt ...string) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	if err := c.s.allowedSync(ctx, x); err != nil {
		return "", err
	}
	dst, err := newSource(x, to, opt)
	if err != nil {
		return "", err
	}
	_, r, err := c.s.mediumToPassOn(ctx, sid, mid)
	if err != nil {
		return "", err
	}
	h, err := c.s.history(ctx, r)
	if err != nil {
		return "", err
	}
	v, err := h.find(cmp.Or(ver, "last"))
	if err != nil {
		return "", err
	}
	there, theirSid, leave, err := dst.enter(ctx)
	if err != nil {
		return "", err
	}
	defer leave()
	name, _ := r.identity()
	theirs, err := mimei.As[[]mimei.VersionInfo](there.GetVar(theirSid, "mmversions", name))
	if e := (*mimei.Error)(nil); err != nil && (!errors.As(err, &e) || e.Code != mimei.ErrNotExist) {
		return "", told(dst, err)
	}
	if id := v.Props[propID]; id != "" && slices.ContainsFunc(theirs, func(o mimei.VersionInfo) bool { return o.ID == id }) {
		return label(*v), nil
	}
	out, err := c.MMExport(ctx, sid, mid, label(*v), common(theirs, h.Versions, label(*v)))
	if err != nil {
		return "", err
	}
	defer func() { _ = c.MMClose(context.WithoutCancel(ctx), out) }() // it ends with the session
	in, err := there.MFOpenTempFile(theirSid)
	for pos := int64(0); err == nil; {
		p, rerr := c.MFGetData(ctx, out, pos, copyPiece)
		if rerr != nil {
			return "", rerr
		}
		if len(p) == 0 {
			break
		}
		_, err = there.MFSetData(in, p, pos)
		pos += int64(len(p))
	}
	if err != nil {
		return "", told(dst, err)
	}
	got, err := there.MMImport(in)
	if err != nil {
		return "", told(dst, err)
	}
	return got.Ver, nil
}

// fetch brings a version here.
func (c calls) fetch(ctx context.Context, x *session, mid, ver string, src *source) (string, error) {
	there, sid, leave, err := src.enter(ctx)
	if err != nil {
		return "", err
	}
	defer leave()
	theirs, err := mimei.As[[]mimei.VersionInfo](there.GetVar(sid, "mmversions", mid))
	if err != nil {
		return "", told(src, err)
	}
	i := slices.IndexFunc(theirs, func(v mimei.VersionInfo) bool {
		return v.Ver == ver || ver == "release" && v.Release || (ver == "last" || ver == "") && v.Last
	})
	if i < 0 {
		return "", fail(mimei.ErrVersion, "%s has no version %q of medium %s", src.From, shorten(ver), shorten(mid))
	}
	want := theirs[i]
	base := ""
	if r, err := c.s.record(ctx, mid); err == nil {
		if err := c.s.mayImport(ctx, x, mid); err != nil {
			return "", err
		}
		h, err := c.s.history(ctx, r)
		if err != nil {
			return "", err
		}
		if !r.Importing && slices.ContainsFunc(h.Versions, func(v Version) bool { return want.ID != "" && v.Props[propID] == want.ID }) {
			return want.Ver, nil
		}
		base = common(theirs, h.Versions, want.Ver)
	}
	out, err := there.MMExport(sid, mid, want.Ver, base)
	if err != nil {
		return "", told(src, err)
	}
	return c.download(ctx, x, mid, src, there, out)
}

// download imports the export of a medium that a handle at another cluster has.
func (c calls) download(ctx context.Context, x *session, mid string, src *source, there *mimei.Client, out string) (string, error) {
	id, err := c.s.temporary(ctx, x)
	if err != nil {
		return "", err
	}
	defer func() { _ = c.MMClose(ctx, id) }() // It may have ended with the session.
	for pos := int64(0); ; {
		p, err := there.MFGetData(out, pos, copyPiece)
		if err != nil {
			return "", told(src, err)
		}
		if len(p) == 0 {
			break
		}
		if _, err := c.MFSetData(ctx, id, p, pos); err != nil {
			return "", err
		}
		pos += int64(len(p))
	}
	got, err := c.bring(ctx, id, mid)
	if err != nil {
		return "", err
	}
	return got.Ver, nil
}

// told says which cluster an error comes from.
func told(src *source, err error) error {
	var e *mimei.Error
	if errors.As(err, &e) {
		return &mimei.Error{Code: e.Code, Text: src.From + ": " + e.Text}
	}
	return fmt.Errorf("%s: %w", src.From, err)
}

// MMProvide is MMSync of the last version, now and every hour, until MMUnprovide or the end
// of the passport: so this cluster serves the medium, too. It returns the version that is here.
func (c calls) MMProvide(ctx context.Context, sid, mid, from string, opt ...string) (string, error) {
	ver, err := c.MMSync(ctx, sid, mid, from, "last", opt...)
	if err != nil {
		return "", err
	}
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	src, err := newSource(x, from, opt)
	if err != nil {
		return "", err
	}
	return ver, c.s.note(ctx, func(tx *db.Tx) error {
		return storeObject(tx, keyFollow, mid, src)
	})
}

// MMUnprovide ends what MMProvide has begun, and reports whether it had. The versions that
// are here stay.
func (c calls) MMUnprovide(ctx context.Context, sid, mid string) (was bool, err error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightAdmin)
	if err != nil {
		return false, err
	}
	err = c.s.note(ctx, func(tx *db.Tx) error { was, err = tx.HDel(keyFollow, []byte(r.Mid)); return err })
	return was, err
}

// follow fetches what is to be provided, as often as a period says.
func (s *Service) follow(ctx context.Context, period time.Duration) {
	for range retry.Every(ctx, period) {
		if !s.Home() {
			continue // another server does
		}
		all := map[string]*source{}
		err := s.book(ctx, func(tx *db.Tx) error {
			return tx.Each(db.Hash, keyFollow, db.Bound{}, db.Bound{}, false, func(mid []byte, v db.Value) bool {
				src := &source{}
				if x, err := v.Any(); err == nil && value.Assign(src, x) == nil {
					all[string(mid)] = src
				}
				return true
			})
		})
		if err != nil && ctx.Err() == nil {
			s.log.WarnContext(ctx, "media of other clusters not fetched; retrying later", "err", err)
		}
		for mid, src := range all {
			if err := s.refresh(ctx, mid, src); err != nil && ctx.Err() == nil {
				s.log.WarnContext(ctx, "medium of another cluster not fetched; retrying later", "mid", mid, "from", src.From, "err", err)
			}
		}
	}
}

// refresh fetches a medium again, with the rights that who asked for it has now.
func (s *Service) refresh(ctx context.Context, mid string, src *source) error {
	ctx, cancel := context.WithTimeout(ctx, slowTimeout)
	defer cancel()
	u, err := s.backend.User(ctx, src.User)
	if err != nil {
		return err
	}
	x := &session{uid: src.Uid, name: u.Name, admin: u.Admin, user: u, handles: map[string]*handle{}}
	if err := s.allowedSync(ctx, x); err != nil {
		return err
	}
	_, err = calls{s}.fetch(ctx, x, mid, "last", src)
	return err
}
