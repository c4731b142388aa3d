package resp

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/retry"
)

// Sentinel clients learn of a new primary in two ways. Some subscribe to events. The others ask again
// only when their connection ends, so a server that forwards their commands closes it.

const (
	switchChannel = "+switch-master"
	// upChannel gets an event after each switch, because the patterns of node-redis miss switchChannel.
	upChannel = "-sdown"
	// announcePause is the least time between two rounds of lookups for subscribers.
	announcePause = 250 * time.Millisecond
	// maxAnnouncePause is the limit to which failed lookups lengthen that time.
	maxAnnouncePause = 2 * time.Second
	// redirectPause is the least time between two lookups for the forwarded clients of a master.
	redirectPause = time.Second
	// redirectAgain is the least time between two redirects to the same primary.
	redirectAgain = time.Minute
	// lingerFor is how long a redirected client has to read its last replies and close the connection.
	lingerFor = 10 * time.Second
)

// switches is the loop's state for changes of masters.
type switches struct {
	masters map[alias]*masterState
	wake    func() // wake has the announcer look again. It is nil while none runs.
}

// masterState is what this server knows of one user's master.
type masterState struct {
	addr     string
	lookedUp time.Time // lookedUp is when the lookup of addr began.

	nextCheck    time.Time // nextCheck is when followPrimary may look again.
	redirected   Master    // redirected is where clients were last sent.
	redirectedAt time.Time

	refused   Master // refused is the primary for which redirectOr has last closed connections.
	refusedAt time.Time
}

func (s *Server) masterState(user, name string) *masterState {
	key := alias{user: user, name: name}
	if s.switches.masters == nil {
		s.switches.masters = map[alias]*masterState{}
	}
	if s.switches.masters[key] == nil {
		s.switches.masters[key] = new(masterState)
	}
	return s.switches.masters[key]
}

// locate runs a lookup outside of the loop, and has the loop announce what has changed.
func (s *Server) locate(user string, find lookup) ([]Master, error) {
	ctx, cancel := context.WithTimeout(s.running, lookupTimeout)
	defer cancel()
	begun := time.Now()
	masters, err := find(ctx, user)
	if err != nil {
		return nil, err
	}
	s.l.post(func() {
		for _, m := range masters {
			if known := s.masterState(user, m.Name); begun.After(known.lookedUp) && (!m.Provisional || known.addr == "") {
				if known.addr != "" && known.addr != m.Addr {
					s.hub(user).announce(known.addr, m)
				}
				if known.addr != m.Addr { // The port may have been that of a removed database.
					maps.DeleteFunc(s.switches.masters, func(key alias, old *masterState) bool { return old.addr == m.Addr && key.name != m.Name })
				}
				known.addr, known.lookedUp = m.Addr, begun
			}
		}
	})
	return masters, nil
}

// announce tells this server's subscribers that a master has left an address.
func (h *hub) announce(from string, m Master) {
	h.eachSentinelSubscriber(switchChannel, func(c *conn, t topic) {
		oldHost, oldPort := c.reachable(from)
		host, port := c.reachable(m.Addr)
		c.send(delivery{t, switchChannel, fmt.Appendf(nil, "%s %s %s %s %s", m.Name, oldHost, oldPort, host, port)})
	})
	h.eachSentinelSubscriber(upChannel, func(c *conn, t topic) {
		host, port := c.reachable(m.Addr)
		c.send(delivery{t, upChannel, fmt.Appendf(nil, "master %s %s %s", m.Name, host, port)})
	})
}

// eachSentinelSubscriber calls fn for each subscription to an event. It leaves out links, since every server
// announces by itself, and the clients of a master's port, which expect only their application's messages.
func (h *hub) eachSentinelSubscriber(channel string, fn func(*conn, topic)) {
	topics := []topic{{"subscribe", channel}}
	for pattern := range h.patterns {
		if glob([]byte(pattern), []byte(channel)) {
			topics = append(topics, topic{"psubscribe", pattern})
		}
	}
	for _, t := range topics {
		for c := range h.subscribers(t) {
			if !c.link && c.master == "" {
				fn(c, t)
			}
		}
	}
}

// wakeAnnouncer makes sure that masters are watched, if a new subscription may concern them.
func (s *Server) wakeAnnouncer(pattern []byte) {
	if s.o.Topology == nil || !glob(pattern, []byte(switchChannel)) && !glob(pattern, []byte(upChannel)) {
		return
	}
	if s.switches.wake == nil {
		ctx, stop := context.WithCancel(s.running)
		changed := make(chan struct{}, 1)
		wake := func() {
			select {
			case changed <- struct{}{}:
			default:
			}
		}
		s.switches.wake = wake
		s.l.wg.Go(func() { s.o.Topology.Watch(ctx, wake) })
		s.l.wg.Go(func() {
			defer stop()
			s.runAnnouncer(ctx, changed, wake)
		})
	}
	s.switches.wake()
}

// runAnnouncer locates the subscribers' masters after each change, until no subscriber is left.
func (s *Server) runAnnouncer(ctx context.Context, changed <-chan struct{}, again func()) {
	pause := announcePause
	for audience := make(chan []string, 1); ; {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
		s.l.post(func() { audience <- s.sentinelAudience() })
		var users []string
		select {
		case users = <-audience:
		case <-ctx.Done():
		}
		longer := min(2*pause, maxAnnouncePause)
		pause = announcePause
		for _, user := range users {
			if _, err := s.locate(user, s.o.Topology.Monitored); err != nil {
				s.log.Debug("masters not located", "user", user, "err", err)
				pause = longer
				again()
			}
		}
		if len(users) == 0 || retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// sentinelAudience returns the users who subscribe to events. If there are none, the announcer must end.
func (s *Server) sentinelAudience() (users []string) {
	for user, h := range s.hubs {
		subscribes := false
		for _, channel := range []string{switchChannel, upChannel} {
			h.eachSentinelSubscriber(channel, func(*conn, topic) { subscribes = true })
		}
		if subscribes {
			users = append(users, user)
		}
	}
	if len(users) == 0 {
		s.switches.wake = nil
	}
	return users
}

// followPrimary is called when a client of a master's port has been sent all replies. If its commands
// are forwarded, it finds out whether the client could connect to the primary instead.
func (c *conn) followPrimary() {
	if c.closeIfRedirected(); c.far == nil || c.dbName != c.master {
		return
	}
	s, user, name := c.l.s, c.user, c.master
	known, now := s.masterState(user, name), time.Now()
	if now.Before(known.nextCheck) {
		return
	}
	known.nextCheck = now.Add(redirectPause)
	s.l.wg.Go(func() {
		// After a failure, a later command leads to another lookup.
		if found, _ := s.locate(user, s.byName(name)); len(found) == 1 && found[0].RemotePrimary {
			s.l.post(func() { s.redirect(user, found[0]) })
		}
	})
}

// repeatsAtSwitch reports whether the client is go-redis in Sentinel mode. When that learns of a new master, it
// closes its connections to the old one, and sends their unanswered commands again.
func (c *conn) repeatsAtSwitch() bool {
	return c.master != "" && c.master == c.dbName && strings.HasPrefix(c.library.name, "go-redis")
}

// redirectOr closes the connection without running its command if Sentinels have just begun to name a remote
// primary. A client that comes later has been sent here by its Sentinel, so forward runs.
func (c *conn) redirectOr(forward func()) {
	s, user, name := c.l.s, c.user, c.master
	c.leaveFor(func() func() {
		found, _ := s.locate(user, s.byName(name))
		return func() {
			if c.half || len(found) == 1 && found[0].RemotePrimary && s.masterState(user, name).refuses(found[0]) {
				c.leave()
			} else {
				forward()
			}
		}
	})
}

// refuses reports whether redirectPause has not passed since it was first called with this primary.
func (m *masterState) refuses(to Master) bool {
	if m.refused != to {
		m.refused, m.refusedAt = to, time.Now()
	}
	return time.Since(m.refusedAt) < redirectPause
}

// redirect disconnects a user's clients of a master. It seldom does so twice in an epoch: a client that
// comes back has been told to by its Sentinel, and may be told so again.
func (s *Server) redirect(user string, to Master) {
	known := s.masterState(user, to.Name)
	if known.redirected == to && time.Since(known.redirectedAt) < redirectAgain {
		return
	}
	known.redirected, known.redirectedAt = to, time.Now()
	for _, c := range s.l.conns {
		if c.user == user && c.master == to.Name && c.dbName == to.Name {
			c.redirected = true
			c.closeIfRedirected()
		}
	}
}

// closeIfRedirected closes a redirected connection, unless it would lose a reply, a transaction or messages.
func (c *conn) closeIfRedirected() {
	switch {
	case !c.redirected || c.mem.discard:
	case c.in || c.more || c.stopped() || len(c.out) > 0 || len(c.parser.rest) > 0:
	case c.far != nil && (len(c.far.starts) > 0 || c.far.watching):
	case c.multi != nil || len(c.watched) > 0 || c.subs.count() > 0 || c.monitoring || c.mute != muting{}:
	default:
		c.linger()
	}
}

// linger ends the output, and drops the input until the client closes. A closed socket would answer
// further requests with a reset, which can destroy the replies to commands that have run.
func (c *conn) linger() {
	c.endTracking()
	c.leaveFar()
	c.mem.discard = true
	c.shutdownTransport()
	time.AfterFunc(lingerFor, func() { c.l.post(c.close) })
}

// lingerTLS passes the end of the output on to a TLS client, and waits for the goroutine that reads its input.
func (s *Server) lingerTLS(tc *tls.Conn, reader *sync.WaitGroup) {
	ctx, cancel := context.WithTimeout(s.running, lingerFor)
	defer cancel()
	if tc.CloseWrite() == nil {
		defer context.AfterFunc(ctx, func() { _ = tc.NetConn().Close() })()
		reader.Wait()
	}
}
