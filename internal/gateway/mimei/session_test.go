package mimei

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// everybody is a cluster that has any user, and no media.
type everybody struct{ absent }

func (everybody) User(_ context.Context, name string) (User, error) { return User{Name: name}, nil }
func (everybody) Account(context.Context, string) (string, error)   { return "", nil }
func (everybody) Cluster(context.Context) (Cluster, error)          { return Cluster{}, nil }

// Those who log in or open without end lose what they do not use, and keep nobody out.
func TestFloods(t *testing.T) {
	tiertest.Standard(t)
	s := serviceOf(t, everybody{})
	login := func(x *session) *session {
		if _, err := s.begin(x); err != nil {
			t.Fatal(err)
		}
		return x
	}
	open := func(x *session) string {
		id, err := s.keep(&handle{session: x})
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	anna := login(&session{uid: "a", name: "anna"})
	hers, download := open(anna), open(s.mu.guest)
	s.spare(download)
	for range 2 * maxOwn {
		open(login(&session{guest: true}))
		open(s.mu.guest)
		login(&session{uid: "e", name: "anna"})
	}
	for _, id := range []string{hers, download} {
		if _, err := s.handle(id); err != nil {
			t.Error(err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.sessions) != 2*maxOwn+1 || len(s.mu.handles) > maxHandles+2 {
		t.Errorf("%d sessions, %d handles", len(s.mu.sessions), len(s.mu.handles))
	}
}

// A handle ends when nobody uses it, also while its session is used; a passport at its time.
func TestTimeEndsHandlesAndPassports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Open(Options{Backend: everybody{}, Log: slog.New(slog.DiscardHandler)})
		defer s.Close()
		s.mu.seed = []byte("seed")
		ctx, c := t.Context(), calls{s}
		ppt, err := s.sign(ctx, User{Name: "anna"}, nil, 1)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(59 * time.Minute)
		me, err := c.Login(ctx, ppt)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if _, err := c.Login(ctx, ppt); !errors.Is(err, mimei.ErrAuth) {
			t.Errorf("a passport after its time: %v", err)
		}
		x, err := s.session(me.Sid)
		if err != nil {
			t.Fatal(err)
		}
		used, idle := &handle{session: x}, &handle{session: x, seat: newSeat(nil)}
		for _, h := range []*handle{used, idle} {
			if _, err := s.keep(h); err != nil {
				t.Fatal(err)
			}
		}
		for range 4 {
			time.Sleep(20 * time.Minute)
			if _, err := s.handle(used.id); err != nil {
				t.Fatalf("a handle in use: %v", err)
			}
		}
		if _, err := s.handle(idle.id); !errors.Is(err, mimei.ErrSession) || !idle.seat.over() {
			t.Errorf("an idle handle: %v", err)
		}
	})
}
