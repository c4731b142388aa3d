package mimei

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/mimei"
)

// bareService has only sessions and handles.
func bareService(maxOpen int) *Service {
	s := &Service{maxOpen: maxOpen}
	s.functions = functions(calls{s})
	s.mu.sessions, s.mu.byUser = map[string]*session{}, map[string]map[string]*session{}
	s.mu.handles, s.mu.ofGuests = map[string]*handle{}, map[string]*handle{}
	return s
}

func TestUsersSessionLogsTheConnectionIn(t *testing.T) {
	s, user, guest := bareService(2), &session{uid: "u"}, &session{guest: true}
	for _, x := range []*session{user, guest} {
		if _, err := s.begin(x); err != nil {
			t.Fatal(err)
		}
	}
	handleID, err := s.keep(&handle{session: user})
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]bool{user.id: true, handleID: true, guest.id: false, "unknown": false} {
		got := false
		_, err := s.Call(api.OnAuthenticated(t.Context(), func() { got = true }), "SessionInfo", []any{id})
		if got != want {
			t.Errorf("a call with %q logs in: %v, want %v (%v)", id, got, want, err)
		}
	}
}

func TestMemoryBoundsSessionsAndHandles(t *testing.T) {
	s, x := bareService(1), &session{uid: "u"}
	for i, next := range []*session{x, {uid: "v"}} {
		_, sessionErr := s.begin(next)
		_, handleErr := s.keep(&handle{session: x})
		for _, err := range []error{sessionErr, handleErr} {
			if errors.Is(err, mimei.ErrTooLarge) != (i > 0) {
				t.Errorf("with %d open: %v", i, err)
			}
		}
	}
}
