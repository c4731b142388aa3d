package catalog

import (
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// closedPair creates the media "a" and "b" with the session as their primary, and returns them as SwapNames takes them.
func closedPair(t *testing.T, p pair, s *Session) (a, b Closed) {
	ma, ha := owned(t, p, s, "a")
	mb, hb := owned(t, p, s, "b")
	return Closed{ma.ID, "a", ha.Epoch}, Closed{mb.ID, "b", hb.Epoch}
}

func wantNamed(t *testing.T, p pair, name string, id atoll.MediumID) {
	t.Helper()
	if m := must(p.b.MediumByName(p.ctx, name))(t); m.ID != id {
		t.Errorf("%q is medium %v, want %v", name, m.ID, id)
	}
}

func catSwap(t *testing.T, p pair) {
	s := openSession(t, p.a, "a")
	defer s.Close(p.ctx)
	a, b := closedPair(t, p, s)
	wantErr(t, p.a.SwapNames(p.ctx, a, a), atoll.ErrInvalid)
	names := []string{"a", "missing", "b"}
	before := must(p.b.NameRevisions(p.ctx, names))(t)
	if err := p.a.SwapNames(p.ctx, a, b); err != nil {
		t.Fatal(err)
	}
	if after := must(p.b.NameRevisions(p.ctx, names))(t); before[0] == 0 || after[0] <= before[0] || after[1] != 0 || after[2] <= before[2] {
		t.Errorf("the revisions of %q were %v, and are %v", names, before, after)
	}
	wantErr(t, p.a.SwapNames(p.ctx, a, b), atoll.ErrConflict) // The media have other names now.
	a.Name, b.Name = "b", "a"
	must(p.a.Acquire(p.ctx, b.ID, s))(t)
	wantErr(t, p.a.SwapNames(p.ctx, a, b), atoll.ErrConflict)
	wantNamed(t, p, "a", b.ID)
	wantNamed(t, p, "b", a.ID)
}

// Whatever happens just before the transaction, the names are swapped once or not at all.
func TestSwapNamesRaces(t *testing.T) {
	for name, race := range map[string]struct {
		before  func(t *testing.T, p pair, h *hooked, s *Session, txn Txn, a Closed) error
		swapped bool
	}{
		"its answer is lost": {func(t *testing.T, _ pair, h *hooked, _ *Session, txn Txn, _ Closed) error {
			mustTxn(t, h.KV, txn)
			return atoll.ErrTimeout
		}, true},
		"a record is changed": {func(t *testing.T, p pair, _ *hooked, _ *Session, _ Txn, a Closed) error {
			m := must(p.b.Medium(p.ctx, a.ID))(t)
			m.Props = map[string]string{"changed": "yes"}
			must(p.b.UpdateMedium(p.ctx, m))(t)
			return nil
		}, true},
		"a medium is opened": {func(t *testing.T, p pair, _ *hooked, s *Session, _ Txn, a Closed) error {
			must(p.b.Acquire(p.ctx, a.ID, s))(t)
			return nil
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, h, c := hookedCatalog(t)
				p := pair{c, openCatalog(t, m.Client("b")), testContext(t)}
				defer p.b.Close()
				s := openSession(t, p.b, "b")
				defer s.Close(p.ctx)
				a, b := closedPair(t, p, s)
				raced := false
				h.txn = func(txn Txn) error {
					if raced || len(txn.Then) == 0 {
						return nil
					}
					raced = true
					return race.before(t, p, h, s, txn, a)
				}
				if err := c.SwapNames(p.ctx, a, b); (err == nil) != race.swapped {
					t.Errorf("error %v", err)
				}
				if race.swapped {
					a, b = b, a
				}
				wantNamed(t, p, "a", a.ID)
				wantNamed(t, p, "b", b.ID)
			})
		})
	}
}
