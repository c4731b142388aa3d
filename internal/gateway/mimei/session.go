package mimei

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/mimei"
)

// session is a user who has logged in, or the guest, who always has.
type session struct {
	id, uid, name string
	app           string // the application that it speaks for
	admin, guest  bool
	limited       bool         // by a passport that is for something else than the user
	user          User         // as it was at the login
	used          atomic.Int64 // when, in ns since 1970

	handles map[string]*handle // guarded by Service.mu
	release func()             // It ends the hold on the user's right, and may be nil. Service.mu guards it.
}

// session finds the session of an id, or of a handle; "" is the guest's.
func (s *Service) session(id string) (*session, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id == "" {
		return s.mu.guest, nil
	}
	x := s.mu.sessions[id]
	if h := s.mu.handles[id]; h != nil {
		h.touch()
		x = h.session
	}
	if x == nil {
		return nil, fail(mimei.ErrSession, "session %q has ended, or never was", shorten(id))
	}
	x.used.Store(time.Now().UnixNano())
	return x, nil
}

// noteUser tells the listener if a call begins with a user's session or handle. It returns a context whose events name that user.
func (s *Service) noteUser(ctx context.Context, args []any) context.Context {
	if len(args) == 0 {
		return ctx
	}
	id, _ := args[0].(string)
	s.mu.Lock()
	x := s.mu.sessions[id]
	if h := s.mu.handles[id]; h != nil {
		x = h.session
	}
	s.mu.Unlock()
	if x != nil && !x.guest {
		api.Authenticated(ctx)
		return api.WithUser(ctx, x.name, x.admin)
	}
	return ctx
}

// known is session for what guests may not do.
func (s *Service) known(id string) (*session, error) {
	x, err := s.session(id)
	if err == nil && x.guest {
		err = fail(mimei.ErrRight, "guests may not do this; log in first")
	}
	return x, err
}

func shorten(s string) string {
	if len(s) > 44 {
		return s[:44] + "…"
	}
	return s
}

// begin makes a session. When its user has too many, one of these makes room, so that
// nobody keeps others out.
func (s *Service) begin(x *session) (*mimei.LoginReply, error) {
	x.id, x.handles = newID(), map[string]*handle{}
	x.used.Store(time.Now().UnixNano())
	var old *session
	s.mu.Lock()
	if own := s.mu.byUser[x.uid]; len(own) >= maxOwn {
		old = takeIdle(own, func(x *session) int64 { return x.used.Load() })
	} else if limit := min(maxSessions, s.maxOpen); len(s.mu.sessions) >= limit {
		s.mu.Unlock()
		return nil, fail(mimei.ErrTooLarge, "%d sessions are open already; log out, or wait", limit)
	} else if own == nil {
		s.mu.byUser[x.uid] = map[string]*session{}
	}
	s.mu.sessions[x.id], s.mu.byUser[x.uid][x.id] = x, x
	if s.hold != nil {
		x.release = s.hold(x.user.Right, func() { s.endSession(context.Background(), x) })
	}
	s.mu.Unlock()
	if old != nil {
		s.endSession(context.Background(), old)
	}
	return &mimei.LoginReply{Sid: x.id, Uid: x.uid}, nil
}

// takeIdle removes, of a few sessions or handles that chance picks, the one that was not
// used for longest.
func takeIdle[T any](all map[string]*T, used func(*T) int64) (oldest *T) {
	id, left := "", 32
	for k, x := range all {
		if oldest == nil || used(x) < used(oldest) {
			id, oldest = k, x
		}
		if left--; left == 0 {
			break
		}
	}
	delete(all, id)
	return oldest
}

// endSession ends a session with all its handles.
func (s *Service) endSession(ctx context.Context, x *session) {
	s.mu.Lock()
	if x.release != nil {
		x.release()
	}
	delete(s.mu.sessions, x.id)
	if delete(s.mu.byUser[x.uid], x.id); len(s.mu.byUser[x.uid]) == 0 {
		delete(s.mu.byUser, x.uid)
	}
	all := make([]*handle, 0, len(x.handles))
	for _, h := range x.handles {
		all = append(all, h)
	}
	s.mu.Unlock()
	for _, h := range all {
		s.endHandle(ctx, h)
	}
}

// Login begins a session: of a guest, with a passport, or with name and password,
// which "byname" may follow.
func (c calls) Login(ctx context.Context, pa ...string) (*mimei.LoginReply, error) {
	switch {
	case len(pa) == 0:
		return c.s.begin(&session{guest: true})
	case len(pa) == 1:
		return c.LoginWithPPT(ctx, pa[0])
	case len(pa) == 3 && pa[2] != "byname" && pa[2] != "" || len(pa) > 3:
		return nil, fail(mimei.ErrArg, `want nothing, a passport, or name and password, and "byname" behind them at most`)
	}
	u, err := c.s.backend.Login(ctx, pa[0], pa[1])
	if errors.Is(err, atoll.ErrDenied) {
		return nil, fail(mimei.ErrAuth, "the name or the password is wrong")
	}
	if err != nil {
		return nil, err
	}
	uid, err := c.s.uid(ctx, u.Name)
	if err != nil {
		return nil, err
	}
	return c.s.begin(&session{uid: uid, name: u.Name, admin: u.Admin, user: u})
}

// Logout ends a session with its handles, transactions and temporary files.
func (c calls) Logout(ctx context.Context, sid string, info ...string) error {
	c.s.mu.Lock()
	x := c.s.mu.sessions[sid]
	c.s.mu.Unlock()
	if x == nil {
		return fail(mimei.ErrSession, "session %q has ended, or never was", shorten(sid))
	}
	c.s.endSession(ctx, x)
	c.s.log.DebugContext(ctx, "session ended", "user", x.name, "info", info)
	return nil
}

// SessionInfo describes a session.
func (c calls) SessionInfo(_ context.Context, sid string) (*mimei.SessionInfo, error) {
	x, err := c.s.session(sid)
	if err != nil {
		return nil, err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	out := &mimei.SessionInfo{Sid: x.id, Uid: x.uid, Name: x.name, Guest: x.guest, App: x.app, Handles: len(x.handles)}
	if x.id != "" {
		out.Expires = time.Now().Add(c.s.idle)
	}
	return out, nil
}

// Register makes a user of name, password and email, or of a map with these as
// JSON, and returns the uid. Only administrators may: by the server's own socket,
// or with their session as the fourth argument, "sid" in the map.
func (c calls) Register(ctx context.Context, par ...string) (string, error) {
	var who struct{ Name, Password, Email, Sid string }
	if len(par) == 1 {
		m, err := maxValues.Unmarshal([]byte(par[0]))
		if err == nil {
			err = value.Assign(&who, m)
		}
		if err != nil {
			return "", err
		}
	} else {
		for i, field := range []*string{&who.Name, &who.Password, &who.Email, &who.Sid} {
			if i < len(par) {
				*field = par[i]
			}
		}
	}
	if who.Name == "" || who.Password == "" {
		return "", fail(mimei.ErrArg, `want a name and a password, or {"name": …, "password": …}`)
	}
	x, err := c.s.session(who.Sid)
	if err != nil {
		return "", err
	}
	ctx = api.WithUser(ctx, x.name, x.admin || isLocal(ctx))
	err = c.s.backend.Register(WithPrincipal(ctx, auth.Principal{Name: x.name, Admin: x.admin || isLocal(ctx)}), who.Name, who.Password)
	if errors.Is(err, atoll.ErrDenied) {
		err = fail(mimei.ErrRight, "only administrators make users; give the session of one as the fourth argument")
	}
	if err != nil {
		return "", err
	}
	return c.s.uid(ctx, who.Name)
}
