package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Authorities tells whose certificates the cluster takes, from the first time on that
// its authority is replaced. Every server takes those of all that are named here, so the
// new one is known everywhere before anybody shows a certificate of it, and the old one
// is taken until nobody does.
type Authorities struct {
	Signing Authority `json:"signing"` // it issues; servers show certificates of it
	Next    Authority `json:"next,omitzero"`
	From    time.Time `json:"from,omitzero"` // when Next takes over, at the earliest
	Former  Authority `json:"former,omitzero"`
	// Leaked: the key of the one that goes is in wrong hands. Connections made with
	// certificates of it end with it, and so do the secrets that all servers share.
	Leaked bool `json:"leaked,omitempty"`

	Rev int64 `json:"-"`
}

// Authority is a certificate authority of the cluster.
type Authority struct {
	Hash string `json:"hash"`
	Cert string `json:"cert"` // PEM
}

// All returns the authorities that are trusted, the one that issues first.
func (a *Authorities) All() (list []Authority) {
	for _, one := range []Authority{a.Signing, a.Next, a.Former} {
		if one.Hash != "" {
			list = append(list, one)
		}
	}
	return list
}

// Step returns what comes next when one authority takes the place of another, and which
// servers that waits for, by their ids. Those count that have a valid certificate,
// running or not: a server that was away when the authority changed could not come back.
// When nothing is to be done it returns what there is.
func (a Authorities) Step(st *State, now time.Time) (next Authorities, waits []string) {
	ready := func(c *Certificate) bool { return c.Knows == a.Next.Hash }
	switch {
	case a.Next.Hash != "":
		next = Authorities{Signing: a.Next, Former: a.Signing, Leaked: a.Leaked}
	case a.Former.Hash != "":
		ready = func(c *Certificate) bool { return c.By == a.Signing.Hash }
		next = Authorities{Signing: a.Signing, Leaked: a.Leaked}
	default:
		return a, nil
	}
	next.Rev = a.Rev
	seen := map[string]bool{}
	for _, c := range st.Certificates {
		if c.Server == "" {
			continue
		}
		seen[c.Server] = true
		if c.Revoked.IsZero() && c.Expires.After(now) && !ready(&c) {
			waits = append(waits, c.Server)
		}
	}
	for _, p := range st.Processes {
		if p.Member != "" && !seen[p.Member] { // it has just come
			waits = append(waits, p.Member)
		}
	}
	slices.Sort(waits)
	if len(waits) > 0 || a.Next.Hash != "" && now.Before(a.From) {
		return a, slices.Compact(waits)
	}
	return next, nil
}

// SetAuthorities records who is trusted, if nothing has changed since a.Rev. With
// a.Leaked and only one left, the secrets go that all servers share. It returns when
// this process knows it; ErrConflict.
func (c *TrustRecords) SetAuthorities(ctx context.Context, a Authorities) error {
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	t := Txn{If: []Cmp{{Key: keyAuthorities, Rev: a.Rev}}, Read: []string{keyAuthorities}}
	if a.Leaked && len(a.All()) == 1 {
		if err := c.dropSecrets(ctx, &t); err != nil {
			return fmt.Errorf("set CAs: %w", err)
		}
	}
	t.Then = append(t.Then, Op{Key: keyAuthorities, Value: encode(w, a)})
	_, err := c.applyToState(ctx, w, t)
	return wrapf(err, "set CAs")
}

// Outdated lists the users whose newest certificate is from before a time.
func (st *State) Outdated(made time.Time) (users []string) {
	for _, c := range slices.SortedFunc(maps.Values(st.Certificates), func(a, b Certificate) int { return cmp.Compare(a.User, b.User) }) {
		if c.User != "" && c.Valid() && c.Issued.Before(made) && c.Expires.After(now()) {
			users = append(users, c.User)
		}
	}
	return users
}
