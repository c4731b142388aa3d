package mimei

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
)

const (
	// election names the election of the server that takes the sessions while none has them.
	election = "mimei"
	// electTimeout bounds that election. It is below the time that clients allow for a handshake.
	electTimeout = 5 * time.Second
	// electPause is how long a server does not stand after an election without a winner, as in a full catalog.
	electPause = time.Minute
	// checkTimeout bounds what a call on a WebSocket waits to learn whether another server has the sessions.
	checkTimeout = time.Second
)

// locator finds the server with the sessions: the primary of MiMei's database, or an elected one while that has none.
// A WebSocket cannot be passed on later, so all servers must agree before a call opens the database.
type locator struct {
	env    *frontend.Env
	failed atomic.Pointer[time.Time] // The last election without a winner ended then.
}

// home returns the other server that has the sessions or is to take them, and nil if that is this one.
func (l *locator) home(ctx context.Context) (*route.Remote, error) {
	n, id, err := l.primary(ctx)
	if errors.Is(err, atoll.ErrNotExist) {
		return l.elected(ctx)
	}
	if n != nil || err != nil {
		return n, err
	}
	if head, err := l.env.Catalog.Head(ctx, id); err != nil || head.Process == l.env.Session().ID() {
		return nil, err
	}
	return l.elected(ctx)
}

// sessionsAreRemote implements mimei.Options.OtherHome.
func (l *locator) sessionsAreRemote(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	n, _, err := l.primary(ctx)
	return n != nil && err == nil
}

// primary returns the other server that has the database open or would open it, if there is one.
func (l *locator) primary(ctx context.Context) (*route.Remote, atoll.MediumID, error) {
	rec, err := l.env.Catalog.MediumByName(ctx, mimei.SystemName)
	if err != nil {
		return nil, 0, err
	}
	n, err := l.env.Router.PlaceOf(ctx, rec.ID)
	return n, rec.ID, err
}

// elected returns the election's winner if that is another server, and fit to take the sessions.
func (l *locator) elected(ctx context.Context) (*route.Remote, error) {
	cat, session := l.env.Catalog, l.env.Session()
	winner := cat.State().Leaders[election]
	if failed := l.failed.Load(); winner.IsZero() && (failed == nil || time.Since(*failed) >= electPause) {
		electing, cancel := context.WithTimeout(ctx, electTimeout)
		defer cancel()
		if winner = cat.Elect(electing, session, election); winner.IsZero() && ctx.Err() == nil {
			l.failed.Store(new(time.Now()))
		}
	}
	st := cat.State()
	p, alive := st.Processes[winner]
	self := st.Processes[session.ID()]
	leaving := p.Duty.Leaving || st.Maintenance.Has(p.Host)
	if !alive || winner == session.ID() || leaving || p.Challenged || !self.Linked(&p) || st.Links().Outranked(winner) {
		return nil, nil
	}
	return l.env.Router.RemoteOf(p)
}
