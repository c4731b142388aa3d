package resp

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// Some Sentinel clients ask for a master once, and then rely on events. Others drop their connections at an event, and
// repeat the unanswered commands. So a master changes only when its server fails or stops (yield.go).

const (
	switchChannel = "+switch-master"
	// upChannel gets an event after each switch, because the patterns of node-redis miss switchChannel.
	upChannel = "-sdown"
	// announcePause is the least time between two rounds of lookups for subscribers.
	announcePause = 250 * time.Millisecond
	// maxAnnouncePause is the limit to which failed lookups lengthen that time.
	maxAnnouncePause = 2 * time.Second
)

// switches is the loop's state for changes of masters.
type switches struct {
	masters map[alias]*masterState
	wake    func() // wake has the announcer look again. It is nil while none runs.
}

// masterState is what this server knows of one user's master.
type masterState struct {
	given    map[string]Master // given has, by address, the answers that clients may rely on until an event withdraws them.
	lookedUp time.Time         // lookedUp is when the latest lookup began.
}

func (s *Server) masterState(user, name string) *masterState {
	key := alias{user: user, name: name}
	if s.switches.masters == nil {
		s.switches.masters = map[alias]*masterState{}
	}
	if s.switches.masters[key] == nil {
		s.switches.masters[key] = &masterState{given: map[string]Master{}}
	}
	return s.switches.masters[key]
}

// locate runs a lookup outside of the loop, and has the loop announce what has changed. forClient says that a
// client gets the result.
func (s *Server) locate(user string, find lookup, forClient bool) ([]Master, error) {
	ctx, cancel := context.WithTimeout(s.running, lookupTimeout)
	defer cancel()
	begun := time.Now()
	masters, err := find(ctx, user)
	if err != nil {
		return nil, err
	}
	s.l.post(func() {
		for _, m := range masters {
			switch known := s.masterState(user, m.Name); {
			case !begun.Before(known.lookedUp):
				known.lookedUp = begun
				if s.withdrawOthers(user, m) || forClient || m.Absent == "" {
					s.noteGiven(user, m)
				}
			case forClient:
				s.noteLateAnswer(user, m)
			}
		}
	})
	return masters, nil
}

// withdrawOthers announces the end of a master's other addresses, except the one that m stands in for. It reports
// whether there were any.
func (s *Server) withdrawOthers(user string, m Master) (announced bool) {
	given := s.masterState(user, m.Name).given
	for _, addr := range slices.Sorted(maps.Keys(given)) {
		if addr != m.Addr && given[addr].Server != m.Absent {
			s.hub(user).announce(addr, m)
			delete(given, addr)
			announced = true
		}
	}
	return announced
}

// noteGiven remembers an address until it is withdrawn, and reports whether it is new.
func (s *Server) noteGiven(user string, m Master) bool {
	given := s.masterState(user, m.Name).given
	_, had := given[m.Addr]
	if !had { // The port may have been that of a removed database.
		maps.DeleteFunc(s.switches.masters, func(_ alias, old *masterState) bool {
			was, same := old.given[m.Addr]
			return same && was.Database != m.Database
		})
	}
	given[m.Addr] = m
	return !had
}

// noteLateAnswer is for an address that may have been withdrawn before its client could hear the event.
func (s *Server) noteLateAnswer(user string, m Master) {
	if s.noteGiven(user, m) && s.switches.wake != nil {
		s.switches.wake()
	}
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
func (c *conn) wakeAnnouncer(pattern []byte) {
	s := c.l.s
	if s.o.Topology == nil || !glob(pattern, []byte(switchChannel)) && !glob(pattern, []byte(upChannel)) {
		return
	}
	if c.told != nil { // Jedis asks first and subscribes then.
		s.noteGiven(c.user, *c.told)
		c.told = nil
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
	backoff := retry.NewBackoff(announcePause, maxAnnouncePause)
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
		located := true
		for _, user := range users {
			if _, err := s.locate(user, s.o.Topology.Monitored, false); err != nil {
				s.log.Debug("masters not located", "user", user, "err", err)
				located = false
				again()
			}
		}
		if located {
			backoff.Reset()
		}
		if len(users) == 0 || backoff.Wait(ctx) != nil {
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
