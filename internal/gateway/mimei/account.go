package mimei

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// What is known of users beside their names, in the system database:
//
//	info               hash    uid: what the user tells
//	service:<service>  hash    uid, or "" for everyone else: the terms
var keyInfo = []byte("info")

func keyService(name string) []byte { return []byte("service:" + name) }

// Services that GrantService knows, with their terms.
const (
	serviceMedia = "mimei" // to make media: create, media, bytes
	serviceSync  = "sync"  // to have the cluster fetch media from others: allow
	termCreate   = "create"
	termMedia    = "media"
	termBytes    = "bytes"
	termAllow    = "allow"
	maxUserInfo  = 64 << 10
)

// readMap reads a field that holds an object; nil if there is none.
func readMap[T any](tx *db.Tx, key, field []byte) (map[string]T, error) {
	v, err := tx.HGet(key, field)
	if err != nil || v == nil {
		return nil, err
	}
	x, err := v.Any()
	if err != nil {
		return nil, err
	}
	out := map[string]T{}
	return out, value.Assign(&out, x)
}

func writeMap[T any](tx *db.Tx, key, field []byte, m map[string]T) error {
	if len(m) == 0 {
		_, err := tx.HDel(key, field)
		return err
	}
	x, err := value.Plain(m)
	if err != nil {
		return err
	}
	v, err := db.ValueOf(x)
	if err == nil && len(v) > maxUserInfo {
		err = fail(mimei.ErrTooLarge, "that are %d bytes; %d are allowed", len(v), maxUserInfo)
	}
	if err == nil {
		_, err = tx.HSet(key, field, v)
	}
	return err
}

// SetUserInfo changes what others who have logged in can learn of the session's user, by
// GetVar "userinfo": a name, a picture, whatever programs agree on. nil removes an entry.
func (c calls) SetUserInfo(ctx context.Context, sid string, m map[string]any) error {
	x, err := c.s.known(sid)
	if err != nil {
		return err
	}
	if _, ok := m["password"]; ok {
		return fail(mimei.ErrArg, `passwords cannot be read or set here; "atoll user passwd" changes them`)
	}
	return c.s.note(ctx, func(tx *db.Tx) error {
		have, err := readMap[any](tx, keyInfo, []byte(x.uid))
		if err != nil {
			return err
		}
		if have == nil {
			have = map[string]any{}
		}
		maps.Copy(have, m)
		maps.DeleteFunc(have, func(_ string, v any) bool { return v == nil })
		return writeMap(tx, keyInfo, []byte(x.uid), have)
	})
}

// userInfo is what GetVar "userinfo" returns.
func (s *Service) userInfo(ctx context.Context, sid string, args []string) (any, error) {
	x, err := s.known(sid)
	if err != nil {
		return nil, err
	}
	uid := x.uid
	if len(args) > 0 && args[0] != "" {
		uid = args[0]
	}
	out := map[string]any{}
	return out, s.book(ctx, func(tx *db.Tx) error {
		m, err := readMap[any](tx, keyInfo, []byte(uid))
		maps.Copy(out, m)
		return err
	})
}

// GrantService says what a user may ask of this cluster, or with uid "" everyone of whom
// nothing else is said. Without terms that is forgotten. Services and their terms are
//
//	mimei  create: whether the user may make media ("true"); media: how many ("" any);
//	       bytes: how much its Mac files and temporary ones may have ("" any)
//	sync   allow: whether the user may have media fetched from other clusters ("false")
//
// Only administrators may, who may do all of that themselves.
func (c calls) GrantService(ctx context.Context, sid, uid, service string, terms map[string]string) error {
	x, err := c.s.session(sid)
	if err != nil {
		return err
	}
	if !x.admin {
		return fail(mimei.ErrRight, "only administrators grant services")
	}
	if uid != "" && !isDigest(uid) {
		return fail(mimei.ErrArg, "user %q is not a uid", shorten(uid))
	}
	known := map[string][]string{serviceMedia: {termCreate, termMedia, termBytes}, serviceSync: {termAllow}}[service]
	if known == nil {
		return fail(mimei.ErrArg, "service %q: want %s or %s", shorten(service), serviceMedia, serviceSync)
	}
	for name, v := range terms {
		if !slices.Contains(known, name) {
			return fail(mimei.ErrArg, "service %s has no term %q; want one of %v", service, shorten(name), known)
		}
		switch name {
		case termMedia:
			_, err = strconv.ParseUint(v, 10, 31)
		case termBytes:
			_, err = strconv.ParseUint(v, 10, 63)
		default:
			_, err = strconv.ParseBool(v)
		}
		if err != nil && v != "" {
			return fail(mimei.ErrArg, "term %s of service %s is %q; want true or false, or a number of media or bytes", name, service, shorten(v))
		}
	}
	err = c.s.note(ctx, func(tx *db.Tx) error { return writeMap(tx, keyService(service), []byte(uid), terms) })
	if err == nil {
		c.s.noteChange(ctx, nil, fmt.Sprintf("grant MiMei service %s to %s with %v", service, cmp.Or(uid, "all users"), terms))
	}
	return err
}

// terms returns what a user may ask for.
func (s *Service) terms(ctx context.Context, service, uid string) (m map[string]string, err error) {
	err = s.book(ctx, func(tx *db.Tx) error {
		if m, err = readMap[string](tx, keyService(service), []byte(uid)); m == nil && err == nil {
			m, err = readMap[string](tx, keyService(service), nil)
		}
		return err
	})
	out := map[string]string{termCreate: "true"}
	if service == serviceSync {
		out = map[string]string{termAllow: "false"}
	}
	for name, v := range m {
		if v != "" {
			out[name] = v
		}
	}
	return out, err
}

// mayCreate fails unless the session's user may make one more medium.
func (s *Service) mayCreate(ctx context.Context, x *session) error {
	if x.admin {
		return nil
	}
	terms, err := s.terms(ctx, serviceMedia, x.uid)
	if err != nil {
		return err
	}
	if may, err := strconv.ParseBool(terms[termCreate]); err != nil || !may {
		return fail(mimei.ErrRight, "you may not make media here; an administrator can grant it")
	}
	if terms[termMedia] == "" {
		return nil
	}
	most, err := strconv.Atoi(terms[termMedia])
	if err != nil {
		return err
	}
	count := 0
	err = s.eachRecord(ctx, func(r *record) {
		if r.Owner == x.name { // copies have other authors
			count++
		}
	})
	if err == nil && count >= most {
		err = fail(mimei.ErrQuota, "you have %d media, and may have %d", count, most)
	}
	return err
}

// allowedSync fails unless the session's user may have media fetched.
func (s *Service) allowedSync(ctx context.Context, x *session) error {
	if x.admin {
		return nil
	}
	terms, err := s.terms(ctx, serviceSync, x.uid)
	if err != nil {
		return err
	}
	if may, err := strconv.ParseBool(terms[termAllow]); err != nil || !may {
		return fail(mimei.ErrRight, "only administrators, and users to whom they grant the service %q, have media fetched", serviceSync)
	}
	return nil
}
